import { Reject } from "./errors.js";
import { type BrokerRecord, readRecord } from "./record.js";
import { checkBody, type StandardSchema } from "./standard-schema.js";

/** A message as its consumer sees it. Source and id identify it, and stay the same when it is delivered again. */
export interface Delivery {
  readonly id: string;
  readonly source: string;
  readonly topic: string;
  readonly key: string | null;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Buffer;
  /** What the broker delivered. Undefined if the message came from no broker. */
  readonly record?: BrokerRecord | undefined;
  /** Whether this is a Kafka record with a null value. `json` reads it as `null`. */
  readonly isTombstone?: boolean;
  /**
   * Parses the body, and returns the schema's output. Throws an undecodable `Reject` if it does not match.
   *
   * The error's text has nothing of the body. Its property `issues` has the first ten paths and messages, which may
   * quote the body. `sendoff messages show ID --bodies` shows them.
   */
  json<T>(schema: StandardSchema<T>): T;
  /** The same for a schema that may be asynchronous. */
  json<T>(schema: StandardSchema<T>, options: { async: true }): Promise<T>;
  /** Parses the body, without checking that it is a `T`. Throws `Reject` if it is not JSON. */
  json<T = unknown>(): T;
}

const decoder = new TextDecoder("utf-8", { fatal: true });

export function withJson<M extends Omit<Delivery, "json">>(message: M): M & Delivery {
  const isTombstone = message.body.length === 0 && message.headers["kafka-tombstone"] === "true";

  function parse(): unknown {
    if (isTombstone) return null;
    try {
      return JSON.parse(decoder.decode(message.body));
    } catch {
      // The parser's error quotes the body.
      throw new Reject("the body is not JSON", { undecodable: true });
    }
  }

  function json(schema?: StandardSchema, options?: { async: true }): unknown {
    if (schema === undefined) return parse();
    return options?.async ? Promise.resolve().then(() => checkBody(schema, parse(), true)) : checkBody(schema, parse(), false);
  }

  // Not enumerable, so that tests can compare a delivery with a plain object.
  return Object.defineProperties(message, {
    json: { value: json },
    record: { get: () => readRecord(message.headers) },
    isTombstone: { value: isTombstone },
  }) as M & Delivery;
}
