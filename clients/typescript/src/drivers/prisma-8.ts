// Prisma 8 on PostgreSQL. Its client has nothing in common with that of earlier versions.

import { setImmediate } from "node:timers/promises";
import { transactionEnded } from "../errors.js";
import type { AsyncDriver, Row, Statement, Transact, Value } from "./driver.js";
import { isolationOption } from "./prisma.js";

export interface Prisma8 {
  /** Only a transaction has this. */
  invalidated?: boolean;
  raw: { sql(parts: string[], ...values: Value[]): { affectedCount(): { build(): object } } };
  query(plan: object): PromiseLike<Row[]>;
  transaction<T>(work: (tx: object) => Promise<T>, options: object): Promise<T>;
}

// Prisma queues a statement a few microtasks after checking that its transaction is open, so a ROLLBACK can overtake it.
// Each `setImmediate` below keeps the two in separate turns of the event loop.
export function prisma8(db: Prisma8): AsyncDriver {
  const transaction: Transact = (work, supervision) =>
    db.transaction((tx) => work(tx).finally(setImmediate), { timeout: supervision?.limitMs, ...isolationOption(supervision) });
  return {
    sync: false,
    dialect: "postgres",
    inTransaction: () => db.invalidated === false,
    async execute(statement) {
      await setImmediate();
      if (db.invalidated) throw transactionEnded();
      // A plan that declares no columns returns them all, as text.
      return { rows: await db.query(db.raw.sql(...template(statement)).affectedCount().build()) };
    },
    transaction: db.invalidated === undefined ? transaction : undefined,
  };
}

/** Returns the arguments of a tagged template. Prisma cannot bind a null without being told its codec. */
function template({ sql, values }: Statement): [string[], ...Value[]] {
  if (values.length === 0) return [[sql]];
  let count = 0;
  const marked = sql.replace(/"[^"]*"|\?/g, (match) => (match !== "?" ? match : values[count++] === null ? "NULL" : "\0"));
  return [marked.split("\0"), ...values.filter((value) => value !== null)];
}
