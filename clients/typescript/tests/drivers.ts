// The drivers of the default run, each used as an application would use it.

import Sqlite from "better-sqlite3";
import mysql from "mysql2/promise";
import pg from "pg";
import type { Connection, Dialect, TransactionOf } from "sendoff";
import { isFull, sqlitePath } from "./support.ts";

/** Its methods take the type of transaction that a handler would get, so that type checking tests that too. */
export interface Client<D = Connection, Tx = Connection> {
  pool: D;
  sync?: true;
  transaction(work: (tx: Tx) => unknown): unknown;
  execute(tx: Tx, sql: string): unknown;
  /** The driver's ways to commit, if a handler can defer them. */
  commits?: ((tx: Tx) => unknown)[];
  rollback?(tx: Tx): unknown;
  /** Set if its version, and not its name, tells that it refuses statements after a transaction's end. */
  refusesAfterEnd?: boolean;
  afterCommit?(tx: Tx, callback: () => Promise<void>): unknown;
  /** Ways to write an effect through something that was made from the transaction before `late` resolves. */
  builders?: ((tx: Tx, late: () => Promise<string>) => unknown)[];
  close(): unknown;
}

export interface Driver {
  name: string;
  dialect: Dialect;
  open(url: string): Client | Promise<Client>;
}

export function client<D extends Connection>(pool: D, methods: Omit<Client<D, TransactionOf<D>>, "pool">): Client {
  return { pool, ...methods } as unknown as Client;
}

async function byHand<C extends { query(sql: string): Promise<unknown>; release(): void }>(
  connection: C,
  work: (tx: C) => unknown,
): Promise<void> {
  try {
    await connection.query("BEGIN");
    await work(connection);
    await connection.query("COMMIT");
  } catch (error) {
    await connection.query("ROLLBACK");
    throw error;
  } finally {
    connection.release();
  }
}

export function openPg(config: pg.PoolConfig): Client {
  const pool = new pg.Pool(config);
  return client(pool, {
    transaction: async (work) => byHand(await pool.connect(), work),
    execute: (tx, sql) => tx.query(sql),
    commits: [
      (tx) => tx.query("COMMIT"),
      (tx) => tx.query({ text: "commit;" }),
      (tx) => new Promise((resolve) => tx.query("END", resolve)),
      (tx) => byHand(tx, () => {}),
    ],
    close: () => pool.end(),
  });
}

export function openMysql2(pool: mysql.Pool): Client {
  return client(pool, {
    transaction: async (work) => byHand(await pool.getConnection(), work),
    execute: (tx, sql) => tx.query(sql),
    commits: [(tx) => tx.commit(), (tx) => tx.beginTransaction(), (tx) => tx.execute("COMMIT"), (tx) => byHand(tx, () => {})],
    rollback: (tx) => tx.rollback(),
    builders: [async (tx, late) => (await tx.prepare("INSERT INTO effects (id) VALUES (?)")).execute([await late()])],
    close: () => pool.end(),
  });
}

export async function allDrivers(): Promise<Driver[]> {
  if (process.versions["bun"]) return (await import("./bun-drivers.ts")).drivers;
  return isFull ? [...drivers, ...(await import("./more-drivers.ts")).drivers] : drivers;
}

export const drivers: Driver[] = [
  { name: "pg", dialect: "postgres", open: (url) => openPg({ connectionString: url }) },
  { name: "mysql2", dialect: "mysql", open: (url) => openMysql2(mysql.createPool(url)) },
  {
    name: "better-sqlite3",
    dialect: "sqlite",
    open(url) {
      const db = new Sqlite(sqlitePath(url), { timeout: 60_000 });
      return client(db, {
        sync: true,
        transaction: (work) => db.transaction(() => work(db))(),
        execute: (tx, sql) => tx.exec(sql),
        commits: [(tx) => tx.exec("COMMIT")],
        close: () => db.close(),
      });
    },
  },
];

/** For tests of the relay's behaviour, which only the full run repeats on each database. */
export const relayDrivers = isFull ? drivers : drivers.slice(0, 1);
