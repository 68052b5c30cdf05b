// The types of callers' connections. They are structural, so that no driver's types need be installed.

import type { Adapter } from "./drivers/adapter.js";

type Method = (...values: never[]) => unknown;

/** better-sqlite3 or bun:sqlite, or Drizzle on one of them. */
export type SyncConnection = { pragma: Method; inTransaction: boolean } | { run(query: never): { changes: number } };

/** A transaction, connection or pool of a supported driver, or an `Adapter`. */
export type Connection =
  | SyncConnection
  | { query: Method }
  | { execute: Method }
  | { executeQuery: Method }
  | { raw: Method }
  | { unsafe: Method }
  | { afterCommit: Method }
  | { $queryRawUnsafe: Method };

/** Calls on a synchronous connection return their result directly, since its transactions cannot wait. */
export type Returned<C, T> = C extends SyncConnection ? T : Promise<T>;

/** The type of a transaction that is begun on the pool or database `D`. */
export type TransactionOf<D> =
  // Prisma
  D extends { $transaction(work: (tx: infer T) => never): unknown } ? T
  // better-sqlite3, bun:sqlite
  : D extends { pragma: Method } | { fileControl: Method } ? D
  // TypeORM
  : D extends { getRepository: Method; transaction(level: never, work: (tx: infer T) => never): unknown } ? T
  // Sequelize
  : D extends { getQueryInterface: Method; transaction(): Promise<infer T> } ? T
  // Knex
  : D extends { transactionProvider(): () => Promise<infer T> } ? T
  // Kysely
  : D extends { transaction(): { execute(work: (tx: infer T) => never): unknown } } ? T
  // Postgres.js, Bun.SQL
  : D extends { begin(options: never, work: (tx: infer T) => never): unknown } ? T
  // Drizzle, PGlite
  : D extends { transaction(work: (tx: infer T) => never): unknown } ? T
  // mysql2, with callbacks or promises
  : D extends { promise(): infer P } ? TransactionOf<P>
  : D extends { getConnection(): Promise<infer T> } ? T
  // pg
  : D extends { totalCount: number; connect(): Promise<infer T>; connect(callback: never): void } ? T
  : D extends Adapter<infer T> ? T
  : never;
