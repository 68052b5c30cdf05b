// Reads clients/handler-cases.json, and gives its steps and needs their meaning.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { barrier, type Connection, type Dialect, Reject, RetryAfter } from "sendoff";
import type { Client } from "./drivers.ts";
import { count, type Scratch, until } from "./support.ts";

export type Entry = "webhook" | "worker" | "drain";

export interface Case {
  name: string;
  needs: string[];
  steps: string[];
  first: string;
  retry?: string;
  rows: string[];
  alone?: string[];
}

export interface Scene {
  dialect: Dialect;
  db: Scratch;
  client: Client;
  /** Resolves once the retry has been applied. */
  retried: Promise<void>;
  /** What goes on after the delivery. */
  background: unknown[];
}

const storage = new AsyncLocalStorage<true>();
const FAILS = { first: "failed", rows: ["retry"] };

export const cases: Case[] = [
  ...JSON.parse(readFileSync(new URL("../../handler-cases.json", import.meta.url), "utf8")).cases,
  { name: "throws while other branches go on", needs: ["promises"], steps: ["leave builders", "keep writing", "throw"], ...FAILS },
  { name: "has builders that outlast its timeout", needs: ["timeout"], steps: ["leave builders", "outlast timeout"], ...FAILS },
  {
    name: "begins another statement at its timeout",
    needs: ["timeout", "server"],
    steps: ["write a", "ignore a cancelled statement", "outlast timeout in a statement"],
    ...FAILS,
  },
  { name: "leaves a value in a batch", needs: ["batches"], steps: ["set context"], first: "applied", rows: ["after", "before"] },
  { name: "writes after a deadlock", needs: ["mysql2"], steps: ["swallow deadlock", "write b"], ...FAILS },
  { name: "passes on a deadlock in its own error", needs: ["mysql"], steps: ["wrap deadlock"], ...FAILS },
  { name: "has queued a write behind a deadlock", needs: ["mysql"], steps: ["deadlock ahead of a write"], ...FAILS, alone: ["b"] },
  { name: "writes, then passes on a deadlock", needs: ["mysql"], steps: ["deadlock, then write"], ...FAILS, alone: ["b"] },
  { name: "writes, then passes on a refused commit", needs: ["postgres"], steps: ["commit, then write"], ...FAILS, alone: ["b"] },
  {
    name: "is rolled back, then writes and throws an error that resembles SQLite's",
    needs: [],
    steps: ["real rollback", "write b", "real commit", "throw interruption"],
    ...FAILS,
    alone: ["b"],
  },
  { name: "rolls back, then throws", needs: ["deferred commits"], steps: ["write a", "rollback", "throw"], ...FAILS },
];

/** Gives the case its other outcome if the case's rollback ends the transaction, and the driver then still accepts statements. */
export function forDriver(one: Case, name: string, dialect: Dialect, client: Client): Case {
  // Prisma skips the write, as the rest of a failed batch, but Sendoff cannot know that.
  if (name === "Prisma" && one.steps.includes("deadlock ahead of a write")) return { ...one, first: "rejected", rows: [] };

  const isDeferred = one.steps.includes("rollback") && Boolean(client.commits);
  const refusesWrites = dialect === "postgres" ? /pg|Knex|Kysely|TypeORM|Sequelize/.test(name) : name === "Bun.SQL" && dialect === "sqlite";
  const watchesDeadlocks = one.steps.some((step) => step.includes("deadlock")) && /mysql2|Drizzle|Knex|TypeORM|Sequelize|Prisma/.test(name);
  return !one.alone || isDeferred || refusesWrites || watchesDeadlocks || client.refusesAfterEnd ? one : { ...one, first: "rejected", rows: one.alone };
}

export function holds(need: string, entry: Entry, name: string, dialect: Dialect, client: Client): boolean {
  const answer = {
    postgres: dialect === "postgres",
    "not postgres": dialect !== "postgres",
    server: dialect !== "sqlite",
    "deferred commits": Boolean(client.commits),
    "commit callbacks": Boolean(client.afterCommit),
    reject: entry !== "drain",
    // Nothing can interrupt a synchronous handler.
    timeout: entry === "worker" && !client.sync,
    worker: entry === "worker",
    serializable: entry === "worker",
    context: true,
    batches: entry === "worker",
    "outer transaction": entry !== "worker",
    promises: !client.sync,
    mysql: dialect === "mysql",
    mysql2: dialect === "mysql" && /mysql2|Knex|TypeORM|Sequelize/.test(name),
  }[need];
  return answer ?? assert.fail(`unknown need: ${need}`);
}

function fail(error = new Error("on purpose")): never {
  throw error;
}

/** Drivers return rows in different shapes, but all of them report a subquery that has two. */
export function failingUnless(condition: string): string {
  return `SELECT (SELECT n FROM (SELECT 1 AS n UNION ALL SELECT 2) AS two WHERE NOT (${condition})) AS n`;
}

/** Returns a handler, which is synchronous if the driver is. */
export function compile(steps: string[], { dialect, db, client, retried, background }: Scene): (tx: Connection) => unknown {
  const isPostgres = dialect === "postgres";
  const write = (tx: Connection, row: string): unknown => client.execute(tx, `INSERT INTO effects (id) VALUES ('${row}')`);
  const ignoring = (call: () => unknown): Promise<unknown> => (async () => call())().catch(() => {});
  async function deadlock(tx: Connection, alongside?: () => unknown): Promise<void> {
    await client.execute(tx, "UPDATE stock SET units = 1 WHERE id = 1");
    // InnoDB rolls back the transaction that has written less.
    await db.query("BEGIN");
    await db.query(`INSERT INTO stock (id) VALUES ${Array.from({ length: 99 }, (_, n) => `(${n + 2})`)}`);
    const rival = db.query("UPDATE stock SET units = 2 WHERE id = 1").then(() => db.query("ROLLBACK"));
    await Promise.all([client.execute(tx, "INSERT INTO stock (id) VALUES (2)"), alongside?.()]).finally(() => rival);
  }
  const known: Record<string, (tx: Connection) => unknown> = {
    throw: () => fail(),
    "throw connection error": () => fail(Object.assign(new Error("read ECONNRESET"), { code: "ECONNRESET" })),
    "throw interruption": () => fail(new Error("the upload was interrupted")),
    reject: () => fail(new Reject()),
    "reject, wrapped": () => fail(new Error("wrapped", { cause: new AggregateError([new Reject()]) })),
    "postpone, wrapped": () => fail(new Error("wrapped", { cause: new AggregateError([new RetryAfter(50)]) })),
    async "see a later commit"(tx) {
      await db.query("INSERT INTO effects (id) VALUES ('other')");
      await client.execute(tx, failingUnless("EXISTS (SELECT 1 FROM effects WHERE id = 'other')"));
    },
    async "expect serializable"(tx) {
      if (isPostgres) return client.execute(tx, failingUnless("current_setting('transaction_isolation') = 'serializable'"));
      // Only at this level does a plain read lock the row.
      await client.execute(tx, "SELECT * FROM stock");
      return assert.deepEqual(await db.query("SELECT * FROM stock FOR UPDATE SKIP LOCKED"), []);
    },
    "set context": () => storage.enterWith(true),
    "acknowledge late": (tx) => barrier.ack(tx, "cancelled", "a"),
    async "lose every connection"() {
      // This leaves idle connections in the pool.
      await Promise.all([1, 2, 3].map(() => client.transaction(() => setTimeout(20))));
      const sessions = isPostgres
        ? "(SELECT pid AS id FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()) AS sessions"
        : "(SELECT id FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID()) AS sessions";
      const ids = (await db.query(`SELECT id FROM ${sessions}`)).map(({ id }) => id);
      for (const id of ids) await ignoring(() => db.query(isPostgres ? `SELECT pg_terminate_backend(${id})` : `KILL ${id}`));
      await until("the sessions are gone", async () => (await count(db, `${sessions} WHERE id IN (${ids})`)) === 0);
    },
    commit: (tx) => client.commits?.[0](tx),
    rollback: (tx) => (client.rollback ? client.rollback(tx) : client.execute(tx, "ROLLBACK")),
    "real begin": (tx) => ignoring(() => client.execute(tx, "BEGIN /* not recognized */")),
    "real commit": (tx) => ignoring(() => client.execute(tx, "COMMIT /* not recognized */")),
    "real rollback": (tx) => ignoring(() => client.execute(tx, "ROLLBACK /* not recognized */")),
    "swallow error": (tx) => ignoring(() => client.execute(tx, "INSERT INTO stock VALUES (1, 0)")),
    "swallow deadlock": (tx) => ignoring(() => deadlock(tx)),
    "wrap deadlock": (tx) => deadlock(tx).catch((cause: unknown) => fail(new Error("wrapped", { cause }))),
    "deadlock ahead of a write": (tx) => deadlock(tx, () => write(tx, "b")),
    "deadlock, then write": (tx) => deadlock(tx).finally(() => write(tx, "b")),
    "commit, then write": (tx) => Promise.resolve(client.execute(tx, "COMMIT /* not recognized */")).finally(() => write(tx, "b")),
    "break deferred constraint": (tx) => client.execute(tx, "INSERT INTO stock VALUES (2, 0)"),
    async "lose connection"(tx) {
      await client.execute(tx, isPostgres ? "LOCK stock" : "DO GET_LOCK(DATABASE(), 0)");
      const [{ id }] = await db.query(
        isPostgres ? "SELECT pid AS id FROM pg_locks WHERE relation = 'stock'::regclass" : "SELECT IS_USED_LOCK(DATABASE()) AS id",
      );
      await db.query(isPostgres ? `SELECT pg_terminate_backend(${id})` : `KILL ${id}`);
      const session = isPostgres ? `pg_stat_activity WHERE pid = ${id}` : `information_schema.processlist WHERE id = ${id}`;
      await until("the session is gone", async () => (await count(db, session)) === 0);
    },
    "fail after commit": (tx) => client.afterCommit!(tx, async () => fail()),
    "take 6 s": () => (client.sync ? Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 6000) : setTimeout(6000)),
    "outlast timeout": () => retried,
    // Longer than the table says, and so than `until` waits.
    "outlast timeout in a statement": (tx) => client.execute(tx, isPostgres ? "SELECT pg_sleep(200)" : "DO SLEEP(200)"),
    async "fill pool"(tx) {
      const take = (on: Connection): unknown => client.execute(on, "UPDATE stock SET units = 0");
      await take(tx);
      background.push(...Array.from({ length: 11 }, () => client.transaction(take)));
    },
    "ignore a cancelled statement": (tx) => ignoring(() => known["outlast timeout in a statement"](tx)),
    async "leave builders"(tx) {
      const plain = async (on: Connection, late: () => Promise<string>): Promise<unknown> => write(on, await late());
      for (const start of [plain, ...(client.builders ?? [])]) {
        await new Promise<unknown>((resolve) => void ignoring(() => start(tx, () => (resolve(null), retried.then(() => "late")))).then(resolve));
      }
      // Some of them never settle.
      background.push(retried.then(() => setTimeout(200)));
    },
    "keep writing"(tx) {
      background.push(ignoring(async () => { for (let n = 0; n < 20; n++) await write(tx, "branch"); }));
    },
  };
  const calls = steps.map((step) =>
    step.startsWith("write ") ? (tx: Connection) => write(tx, step.slice(6)) : (known[step] ?? assert.fail(`unknown step: ${step}`)),
  );
  return (tx) => {
    if (storage.getStore()) return write(tx, "leaked");
    if (client.sync) return calls.forEach((call) => call(tx));
    const done = (async () => {
      for (const call of calls) await call(tx);
    })();
    background.push(done.catch(() => {}));
    return done;
  };
}
