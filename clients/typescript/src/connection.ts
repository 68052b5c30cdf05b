// The types of callers' connections. They are structural, so that no driver's types need be installed.

import type { Adapter } from "./drivers/adapter.js";

type Method = (...values: never[]) => unknown;

/**
 * better-sqlite3 or bun:sqlite, or Drizzle on one of them.
 *
 * Their transactions cannot wait, so calls return their result directly, and a handler in a transaction must not be
 * `async`. Nor may `around` wait before it calls one.
 */
export type SyncConnection = { pragma: Method; inTransaction: boolean } | { run(query: never): { changes: number } };

/**
 * A transaction, connection or pool of a supported driver, or an `Adapter`.
 *
 * ## Drivers
 *
 * With TypeORM, a handler's transaction is an `EntityManager`. To send from a repository, pass its `manager`.
 *
 * Prisma 6 is accepted too, but 6.19 without its Rust engine leaks a connection whenever a commit or rollback fails.
 *
 * With Postgres.js 3, give `sql.end` a `timeout`: after a database restart, it can otherwise wait for ever.
 *
 * By default, pg ends the process when a connection is lost. So Sendoff adds an `error` listener to each pg pool that
 * you pass it, and to the pool's clients. This includes the pool inside Drizzle, Kysely, Sequelize or Prisma 7. Your
 * own listeners still run.
 *
 * Sendoff cannot reach the pool of Prisma 8, a pool that Prisma 7 has already opened, or Kysely's first connections.
 * There, a server that shuts down just after a login can still end the process. To prevent that, give the ORM your own
 * pool, and call `pool.on("connect", (client) => client.on("error", () => {}))`.
 *
 * ## Writes after a transaction's end
 *
 * A write outside a transaction throws `NotInTransaction`, as does a write on a pool. A write is also refused if its
 * transaction ends while it waits, as when another branch of `Promise.all` throws. Once a handler has thrown or timed
 * out, its `tx` and the builders made from it refuse your own queries too.
 *
 * Wait for every promise that uses a transaction, for example with `Promise.allSettled`, because these cases are not
 * detected:
 *
 * - You have released a pg or mysql2 connection, or Drizzle's `db.transaction` has, and the pool has lent it to another
 *   transaction. A late write joins that transaction. This does not apply to a handler's `tx`.
 * - The transaction was a savepoint that has been rolled back. A late write joins the outer transaction.
 * - On MySQL, a deadlock rolled back a transaction of Knex, Kysely, Prisma or `Bun.SQL`. They do not know, so a later
 *   write may commit alone. A handler's write is never repeated for that: it is refused, or its message is quarantined.
 * - mysql2 before 3.25 cannot tell whether a connection is in a transaction.
 *
 * ## Commits inside a handler
 *
 * - With pg, mysql2, Drizzle on either, and better-sqlite3's `exec`, a `BEGIN` or `COMMIT` sets a savepoint, as do
 *   mysql2's methods for them. Nothing is committed until your function returns. `ROLLBACK` returns to that savepoint.
 *   Without one, the delivery fails.
 * - With pg and mysql2, `release()` and `end()` do nothing.
 * - With Knex and Sequelize, `commit()` does nothing. `rollback()` fails the delivery.
 * - With TypeORM, the query runner's `commitTransaction()` and `release()` do nothing. `rollbackTransaction()` fails
 *   the delivery. A nested transaction commits or rolls back its own savepoint.
 *
 * Any other commit is not deferred. PostgreSQL refuses it. On the other databases, a message that fails after such a
 * commit is quarantined instead of retried. So is one whose transaction is rolled back in any other way, unless its
 * later statements are refused. It is also retried if the handler passes on SQLite's error, or passes on MySQL's and
 * has run no statement after it. For that, an adapter on MySQL must not prepare a statement that has no values.
 */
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
