// Kysely keeps its pg pool and clients in private fields, and does not listen for their errors, so a lost connection ends the process.

import { EventEmitter } from "node:events";
import { type PgPool, surviveLostConnections } from "./pg.js";
import type { PgWire } from "./session.js";

type Method = (...values: unknown[]) => unknown;

const wires = new WeakMap<object, PgWire | undefined>();

/** Returns what is below the client of one of Kysely's connections, unless its dialect does not use pg. */
export async function pgWireOf(connection: object): Promise<PgWire | undefined> {
  if (!wires.has(connection)) wires.set(connection, await find(connection).catch(() => undefined));
  return wires.get(connection);
}

/** pg passes it to the `submit` of a custom query, such as a cursor. If that returns an error, nothing is sent. */
async function find(connection: object): Promise<PgWire | undefined> {
  // The connection's own method would log the query. Kysely's class, unlike other dialects', has a symbol for a method.
  const methods = Object.getPrototypeOf(connection) as { executeQuery(query: object): Promise<unknown> };
  const symbols = Object.getOwnPropertySymbols(methods);
  if (symbols.length === 0) return undefined;
  // One of these methods releases the client.
  for (const symbol of symbols) protectPoolAtRelease(connection as Record<symbol, Method>, symbol);
  let wire: PgWire | undefined;
  let finish: (result: object) => void;
  const sql = Object.assign(new Promise((resolve) => (finish = resolve)), {
    // pg replaces this with one that clears its `query_timeout`.
    callback() {},
    submit(given: PgWire): Error {
      wire = survivingLoss(given);
      return new Error("not a query");
    },
    handleError(): void {
      sql.callback();
      finish({});
    },
  });
  await methods.executeQuery.call(connection, { sql, parameters: [] });
  return wire;
}

/** The pool is visible only as the emitter of its event `release`. So watch all emitters, for one synchronous call. */
function protectPoolAtRelease(connection: Record<symbol, Method>, release: symbol): void {
  connection[release] = (...given) => {
    delete connection[release];
    const { emit } = EventEmitter.prototype;
    function watching(this: object, ...values: unknown[]): boolean {
      if (values[0] === "release" && "totalCount" in this) surviveLostConnections(this as PgPool);
      return Reflect.apply(emit, this, values);
    }
    Reflect.set(EventEmitter.prototype, "emit", watching);
    try {
      return connection[release]!(...given);
    } finally {
      Reflect.set(EventEmitter.prototype, "emit", emit);
    }
  };
}

/** The client throws its unheard error from these events, after it has failed its queries with it. */
function survivingLoss(wire: PgWire): PgWire {
  const emit = wire.emit.bind(wire);
  wire.emit = (event: string, ...values: unknown[]): boolean => {
    try {
      return emit(event, ...values);
    } catch (error) {
      if (!["error", "errorMessage", "end"].includes(event)) throw error;
      return true;
    }
  };
  return wire;
}
