import { Reject } from "./errors.js";

/** A message as its consumer sees it. Source and id identify it, and stay the same when it is delivered again. */
export interface Delivery {
  readonly id: string;
  readonly source: string;
  readonly topic: string;
  readonly key: string | null;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Buffer;
  /** Parses the body, without checking that it is a `T`. Throws `Reject` if it is not JSON. */
  json<T = unknown>(): T;
}

const decoder = new TextDecoder("utf-8", { fatal: true });

export function withJson<M extends Omit<Delivery, "json">>(message: M): M & Delivery {
  function json(): unknown {
    try {
      return JSON.parse(decoder.decode(message.body));
    } catch {
      // The parser's error quotes the body.
      throw new Reject("the body is not JSON", { undecodable: true });
    }
  }
  // Not enumerable, so that tests can compare a delivery with a plain object.
  return Object.defineProperty(message, "json", { value: json }) as M & Delivery;
}
