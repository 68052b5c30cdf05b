// The last resort for a handle that would still run statements after its transaction.

import { transactionEnded } from "../errors.js";

export function fence<T extends object>(handle: T, isOpen: () => boolean): T {
  function call(method: object, values: unknown[]): unknown {
    if (!isOpen()) throw transactionEnded();
    // Methods may use private fields, which a proxy lacks.
    return Reflect.apply(method as () => unknown, handle, values);
  }
  const calls: ProxyHandler<object> = { apply: (method, _, values) => call(method, values) };
  return new Proxy<T>(handle, {
    ...calls,
    get(_, name) {
      const value: unknown = Reflect.get(handle, name);
      if (!isOpen() && value !== undefined) throw transactionEnded();
      return typeof value === "function" && name !== "constructor" ? new Proxy(value, calls) : value;
    },
  });
}
