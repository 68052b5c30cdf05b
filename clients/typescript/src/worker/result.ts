// The result that a member's handler sets. Its transaction stores it, until the member is resolved.

import { toOutcome } from "../barrier/outcome.js";
import type { Connection } from "../connection.js";
import type { Delivery } from "../delivery.js";
import type { Dialect } from "../drivers/driver.js";
import { invalid } from "../errors.js";
import { BATCH_HEADER } from "../message.js";
import { bindText, execute, qualified, run } from "../operation.js";
import { toJson } from "../validate.js";
import type { MemberContext } from "./context.js";

export class Results {
  isCommitted = false;
  readonly #json = new Map<Delivery, string>();
  readonly #dialect: Dialect;
  readonly #subscriber: string;

  constructor(dialect: Dialect, subscriber: string) {
    this.#dialect = dialect;
    this.#subscriber = subscriber;
  }

  get needTransaction(): boolean {
    return this.#json.size > 0 && !this.isCommitted;
  }

  context(message: Delivery, isGivingUp: boolean): MemberContext {
    const batch = message.headers[BATCH_HEADER];
    const setResult = (result: unknown = null): void => {
      if (this.isCommitted) throw invalid("set the result before the handler's transaction ends");
      toOutcome(this.#dialect, true, undefined, result);
      if (batch && !isGivingUp) this.#json.set(message, toJson("the result", result));
    };
    return { batch, setResult };
  }

  /** Returns a promise if there is a result and the driver is asynchronous. */
  store(tx: object, message: Delivery): unknown {
    const json = this.#json.get(message);
    if (json === undefined) return undefined;
    return run(tx as Connection, (dialect) => {
      const row = `INTO ${qualified(dialect, "barrier_result")} VALUES (?, ?, ?, ?)`;
      const values = [message.headers[BATCH_HEADER]!, message.id, this.#subscriber, json].map((text) => bindText(dialect, text));
      return execute(dialect === "postgres" ? `INSERT ${row} ON CONFLICT DO NOTHING` : `REPLACE ${row}`, values);
    });
  }
}
