// State of the whole process, which may have several copies of this package, as under Next.js.

/** Returns the value that the first copy gave. Other versions read it too, so its shape may only grow. */
export function shared<T>(name: string, value: T): T {
  return ((globalThis as Record<symbol, unknown>)[Symbol.for(`sendoff.${name}`)] ??= value) as T;
}
