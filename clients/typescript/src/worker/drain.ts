// Runs subscribers on what is in the outbox without a relay, for an application's tests.

import { randomUUID } from "node:crypto";
import { applyOnce, type Work } from "../apply.js";
import type { Connection } from "../connection.js";
import type { Delivery } from "../delivery.js";
import { without } from "../drivers/commits.js";
import { driverFor } from "../drivers/detect.js";
import { type Dialect, type Driver, setIsolation, type Supervision } from "../drivers/driver.js";
import { lend } from "../drivers/pooled.js";
import { invalid, Reject, SendoffError } from "../errors.js";
import { BATCH_HEADER, buildCommand } from "../message.js";
import { execute, type Operation, qualified, query, readText, run } from "../operation.js";
import { insert } from "../outbox.js";
import { readOutbox, remove, type SentMessage } from "../stored.js";
import { Supervisor } from "../supervisor.js";
import { verdictOf } from "../verdict.js";
import type { GiveUp } from "./context.js";
import { describe } from "./describe.js";
import { handle } from "./handle.js";
import { superseded } from "./latest.js";
import { isBatchCancelled, isListed } from "./membership.js";
import { givingUp, type Subscriber, takes } from "./subscriber.js";

const ROUNDS_MAX = 1000;
const CALLS_MAX = 100_000;
const MEMBER_ATTEMPTS_MAX = 10;

/** The database's clock, in the unit of `due_at`. */
const NOW: Record<Dialect, string> = {
  postgres: "clock_timestamp()",
  mysql: "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))",
  sqlite: "round((julianday('now') - 2440587.5) * 86400000) * 1000",
};

export interface Drain {
  /** The worker's pool. */
  database: Connection;
  connection: Connection;
  subscribers: Subscriber[];
  advanceMs: number;
  attempt: number;
  /** Runs first. */
  tick: [Subscriber, Delivery] | undefined;
  /** Has the binary apply the barrier commands and deadlines of MySQL and SQLite. */
  runTasks(): Promise<void>;
}

/** Returns the number of handler calls. */
export async function drain({ database, connection, subscribers, advanceMs, attempt, tick, runTasks }: Drain): Promise<number> {
  const driver = driverFor(connection);
  const isPool = Boolean(driver.transaction) && driver.inTransaction() !== true;
  const isNested = !isPool && driver.inTransaction() !== false;
  const transactions = isPool ? driver : withTransactions(connection, driver, isNested);
  const perform = async <T>(start: (dialect: Dialect) => Operation<T>): Promise<T> => run(connection, start) as T | Promise<T>;
  let calls = 0;

  /** Returns the error of a member that has failed for good, and throws any other. */
  async function call(one: Subscriber, message: Delivery, giveUp?: GiveUp): Promise<string | undefined> {
    const isMember = Boolean(message.headers[BATCH_HEADER]);
    const isLastAttempt = attempt >= (one.options.attemptsMax ?? (isMember ? MEMBER_ATTEMPTS_MAX : Infinity));
    const consumer = giveUp ? `${one.name}:give-up:${randomUUID()}` : one.name;
    let hasCommitted = false;
    try {
      await handle({
        subscriber: { ...one, work: (...given) => (calls++, one.work(...given)) },
        driver,
        // Sequelize's transactions run no queries.
        pool: "afterCommit" in connection ? Reflect.get(connection, "sequelize") : connection,
        contexts: new Map([[message, { signal: new AbortController().signal, attempt, isLastAttempt, ...giveUp }]]),
        async transact(work: Work) {
          // A savepoint has the level of the test's own transaction.
          const supervisor = new Supervisor({ isolation: isNested ? undefined : one.isolation, log: one.log });
          await applyOnce(transactions, { database, consumer, deliveries: [message], work }, supervisor);
          hasCommitted = true;
        },
      });
    } catch (error) {
      const verdict = verdictOf(error);
      const reason = verdict instanceof Reject ? "permanent" : isLastAttempt && !verdict && "attempts";
      if (!reason || giveUp || hasCommitted) throw error;
      const text = describe(error).error ?? null;
      if (one.options.onGiveUp) await call(givingUp(one), message, { reason, error: text, attempts: attempt });
      if (!isMember) throw error;
      return `${reason}: ${text}`;
    }
    return undefined;
  }

  async function deliver(message: SentMessage, skipped: Map<Subscriber, Set<Delivery>>): Promise<boolean> {
    const { topic } = message;
    const taking = subscribers.filter((one) => takes(one, topic) && !/^(\$sendoff|_subscriber)\./.test(topic));
    if (taking.length === 0) return false;
    const named = message.headers[BATCH_HEADER];
    if (named && !(await perform((dialect) => isListed(dialect, named, message.id)))) Reflect.deleteProperty(message.headers, BATCH_HEADER);
    const [batch, errors] = [message.headers[BATCH_HEADER], [] as (string | undefined)[]];
    const isCancelled = batch && (await perform((dialect) => isBatchCancelled(dialect, batch)));
    if (isCancelled) errors.push("cancelled");
    for (const one of isCancelled ? [] : taking) if (!skipped.get(one)?.has(message)) errors.push(await call(one, message));
    if (batch) await perform((dialect) => insert(dialect, buildCommand("report", batch, { members: [message.id], error: errors.find(Boolean) })));
    await perform((dialect) => remove(dialect, message));
    return true;
  }

  /** Returns whether anything happened. */
  async function round(): Promise<boolean> {
    const due = await perform((dialect) => readOutbox(dialect, `quarantined_at IS NULL AND (due_at IS NULL OR due_at <= ${NOW[dialect]})`));
    const tasks = due.filter(({ topic }) => topic.startsWith("$sendoff."));
    let isBusy = false;
    if (driver.dialect === "postgres") {
      for (const task of tasks) isBusy = (await perform(() => runTask(task))) || isBusy;
    } else if (tasks.length > 0) {
      if (isNested) throw invalid("on MySQL and SQLite, barriers need committed data; drain outside a transaction");
      await runTasks();
      isBusy = true;
    }
    const skipped = new Map(subscribers.map((one) => [one, superseded(one, due)]));
    for (const message of due) isBusy = (await deliver(message, skipped)) || isBusy;
    return isBusy;
  }

  if (tick) await call(...tick);
  for (let rounds = 0, leftMs = advanceMs; rounds < ROUNDS_MAX && calls < CALLS_MAX; rounds++) {
    // Before the round, or a message that comes due just after it would be in neither.
    const stepMs = leftMs && Math.min(leftMs, await perform(untilNextDue));
    if (await round()) continue;
    if (leftMs === 0) return calls;
    // One due time after another, so that a deadline does not overtake an earlier delay.
    await perform((dialect) => advance(dialect, stepMs));
    [leftMs, rounds] = [leftMs - stepMs, 0];
  }
  throw new SendoffError("endless", `the outbox is not empty after ${calls} calls; handlers may be sending in a loop`);
}

/** Makes transactions on a single connection, as savepoints if it is in the test's own. */
function withTransactions(connection: Connection, driver: Driver, isNested: boolean): Driver {
  if (driver.sync) return { ...driver, inTransaction: () => false };
  const savepoint = "SAVEPOINT sendoff_drain";
  const [begin, commit, rollback] = isNested ? [savepoint, `RELEASE ${savepoint}`, `ROLLBACK TO ${savepoint}`] : ["BEGIN", "COMMIT", "ROLLBACK"];
  const control = async (sql: string): Promise<unknown> =>
    driver.alwaysPrepares && driver.dialect === "mysql" ? undefined : driver.execute({ sql, values: [], returnsRows: false });
  return {
    ...driver,
    async transaction<T>(work: (tx: object) => Promise<T>, supervision?: Supervision): Promise<T> {
      if (driver.dialect === "mysql" && supervision?.isolation) await control(setIsolation(supervision.isolation));
      await control(begin);
      try {
        const result = await deferringCommits(driver.dialect, connection, work);
        await control(commit);
        return result;
      } catch (error) {
        await control(rollback).catch(() => {});
        throw error;
      }
    },
  };
}

/** As in a worker, a handler's commit does not end a transaction of Knex, Sequelize, pg or mysql2. */
function deferringCommits<T>(dialect: Dialect, connection: object, work: (tx: object) => Promise<T>): Promise<T> {
  const isOrm = "isCompleted" in connection || "afterCommit" in connection;
  if (isOrm && "commit" in connection) return without(connection, "commit", () => work(connection));
  const isPlain = "escapeLiteral" in connection || ("beginTransaction" in connection && !("promise" in connection));
  return work(isPlain ? lend(dialect, connection as never) : connection);
}

/** Returns milliseconds. */
function* untilNextDue(dialect: Dialect): Operation<number> {
  const [outbox, gap] = [qualified(dialect, "outbox"), `min(due_at) - ${NOW[dialect]}`];
  const micros = dialect === "postgres" ? `(extract(epoch FROM ${gap}) * 1000000)::text` : `CAST(${gap} AS CHAR)`;
  const [next] = yield* query(`SELECT ${micros} AS gap FROM ${outbox} WHERE due_at > ${NOW[dialect]}`);
  return Math.max(1, Math.ceil(Number(readText(next?.["gap"] ?? null) ?? Infinity) / 1000));
}

/** Brings due times and deadlines forward. */
function* advance(dialect: Dialect, ms: number): Operation<void> {
  const amount = dialect === "postgres" ? `interval '${ms} milliseconds'` : `${ms}000`;
  for (const [table, column] of [["outbox", "due_at"], ["barrier", "deadline_at"]] as const) {
    yield* execute(`UPDATE ${qualified(dialect, table)} SET ${column} = ${column} - ${amount} WHERE ${column} > ${NOW[dialect]}`);
  }
}

/** Does what PostgreSQL's relay does with an internal task. Returns false for an unknown one. */
function* runTask(message: SentMessage): Operation<boolean> {
  function* call(name: string, parameters: string, values: unknown[] = []): Operation<string | null> {
    const sql = `SELECT ${qualified("postgres", name)}(${parameters})::text AS answer`;
    return readText((yield* query(sql, values.map(String)))[0]?.["answer"] ?? null);
  }
  const { topic, key, body } = message;
  const task = topic === "$sendoff.barrier" ? message.json<Record<string, string | number>>() : {};
  const { tenant = "", barrier, incarnation, epoch, act } = task;
  if (/^\$sendoff\.barrier\.(add|nest|report|abort)$/.test(topic)) {
    yield* call("barrier_apply", "?::text, ?::text, ?::text", [topic, key?.slice("barrier:".length), body]);
  } else if (act === "ascend") {
    // The schema of 0.1.3 lacks the function.
    const [found] = yield* query("SELECT 1 AS found WHERE to_regproc(?::text) IS NOT NULL", [qualified("postgres", "barrier_ascend")]);
    if (!found) return false;
    yield* call("barrier_ascend", "?::text, ?::text", [tenant, barrier]);
  } else if (act === "deadline" || act === "first_failure") {
    const answer = yield* call("barrier_due", "?::text, ?::text, ?::text, ?::text::int, ?::text", [tenant, barrier, incarnation, epoch, act]);
    const { no, stands } = JSON.parse(answer ?? "{}") as { no?: number; stands?: string | null };
    const which = `${Number(no)}, ${Number(epoch)}`;
    if (stands && (yield* call("barrier_close", `${which}, '${act}'`)) === "true") {
      yield* call("barrier_give_up", `${which}, '', 2147483647`);
      yield* call("barrier_closed", which);
    }
  } else {
    return false;
  }
  yield* remove("postgres", message);
  return true;
}
