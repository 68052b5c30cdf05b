// The results that handlers set. A member's transaction also stores its result for the batch, until the member is resolved.

import { toOutcome } from "../barrier/outcome.js";
import type { Connection } from "../connection.js";
import type { Delivery } from "../delivery.js";
import type { Dialect } from "../drivers/driver.js";
import { invalid } from "../errors.js";
import { BATCH_HEADER } from "../message.js";
import { bindText, execute, qualified, run } from "../operation.js";
import { toJson } from "../validate.js";
import type { MemberContext } from "./context.js";
import type { Subscriber } from "./subscriber.js";

export class Results {
  isCommitted = false;
  readonly #json = new Map<Delivery, string>();
  readonly #dialect: Dialect;
  readonly #subscriber: Subscriber;
  readonly #accepted: Map<Delivery, string>;

  constructor(dialect: Dialect, subscriber: Subscriber, accepted: Map<Delivery, string>) {
    this.#dialect = dialect;
    this.#subscriber = subscriber;
    this.#accepted = accepted;
  }

  get needTransaction(): boolean {
    return !this.isCommitted && [...this.#json.keys()].some(({ headers }) => headers[BATCH_HEADER]);
  }

  context(message: Delivery, isGivingUp: boolean): MemberContext {
    const batch = message.headers[BATCH_HEADER];
    const setResult = (result: unknown = null): void => {
      if (this.isCommitted) throw invalid("set the result before the handler's transaction ends");
      if (isGivingUp) return;

      try {
        toOutcome(this.#dialect, true, undefined, result);
        this.#json.set(message, toJson("the result", result));
      } catch {
        // The handler may have done its work, so it must not fail over this.
        this.#json.delete(message);
        const { name, log } = this.#subscriber;
        log("warn", `subscriber ${name}: the result of message ${JSON.stringify(message.id)} is not JSON, or is too large, so it is not stored`);
      }
    };
    return { batch, setResult };
  }

  /** Passes on the result of a handler that has succeeded. */
  accept(message: Delivery): void {
    const json = this.#json.get(message);
    if (json !== undefined) this.#accepted.set(message, json);
  }

  /** Accepts a result inside its transaction. Returns a promise if it is a member's and the driver is asynchronous. */
  store(tx: object, message: Delivery): unknown {
    this.accept(message);

    const json = this.#json.get(message);
    if (json === undefined || !message.headers[BATCH_HEADER]) return undefined;
    return run(tx as Connection, (dialect) => {
      const row = `INTO ${qualified(dialect, "barrier_result")} VALUES (?, ?, ?, ?)`;
      const values = [message.headers[BATCH_HEADER]!, message.id, this.#subscriber.name, json].map((text) => bindText(dialect, text));
      return execute(dialect === "postgres" ? `INSERT ${row} ON CONFLICT DO NOTHING` : `REPLACE ${row}`, values);
    });
  }
}
