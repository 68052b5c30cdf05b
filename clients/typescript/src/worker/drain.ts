// Runs subscribers on a test's connection, after any started worker has done its part.

import { randomUUID } from "node:crypto";
import { applyOnce, type Work } from "../apply.js";
import type { Connection } from "../connection.js";
import { type Delivery, withJson } from "../delivery.js";
import { driverFor } from "../drivers/detect.js";
import type { Dialect, Driver } from "../drivers/driver.js";
import { invalid, SendoffError } from "../errors.js";
import type { Log } from "../log.js";
import { BATCH_HEADER, buildCommand } from "../message.js";
import { type Operation, run } from "../operation.js";
import { insert } from "../outbox.js";
import { readOutbox, type SentMessage } from "../stored.js";
import { Supervisor } from "../supervisor.js";
import { giveUpReason } from "../verdict.js";
import { advance, NOW, untilNextDue } from "./clock.js";
import type { GiveUp } from "./context.js";
import { describe } from "./describe.js";
import { handle } from "./handle.js";
import { markSuperseded } from "./latest.js";
import { batchOf, isBatchCancelled } from "./membership.js";
import { asPool, withTransactions } from "./nesting.js";
import type { Progress } from "./progress.js";
import { deleteMessage, type Ending, endingKey, type Endings, Records } from "./records.js";
import { counting, givingUp, type Subscriber, takes } from "./subscriber.js";
import { runPostgresTask } from "./tasks.js";

const ROUNDS_MAX = 1000;
const CALLS_MAX = 100_000;
const MEMBER_ATTEMPTS_MAX = 10;
const WAIT_MS_MAX = 60_000;
const CANCELLED: Ending = { outcome: "skipped", reason: "cancelled" };

/** What a call needs besides its message. A tick is not in the outbox, so it has none of these. */
interface Call {
  seq?: bigint;
  sentAt?: Date | undefined;
  giveUp?: GiveUp;
}

export interface Setup {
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
  /** Whether topics without a subscriber go to a broker or webhook. */
  hasTarget: boolean;
  log: Log;
  /** Undefined unless the worker is started. */
  progress: Progress | undefined;
}

export class Drain {
  readonly #setup: Setup;
  readonly #driver: Driver;
  readonly #dialect: Dialect;
  readonly #transactions: Driver;
  /** Whether the connection is in the test's own transaction. */
  readonly #isNested: boolean;
  readonly #records: Records;
  readonly #ended = new Set<bigint>();
  readonly #untakenTopics = new Set<string>();
  #calls = 0;
  #workerCalls = 0;
  #hasWaited = false;

  constructor(setup: Setup) {
    const driver = driverFor(setup.connection);
    const isPool = Boolean(driver.transaction) && driver.inTransaction() !== true;

    this.#setup = setup;
    this.#driver = driver;
    this.#dialect = driver.dialect;
    this.#isNested = !isPool && driver.inTransaction() !== false;
    this.#transactions = isPool ? driver : withTransactions(setup.connection, driver, this.#isNested);
    this.#records = new Records(driver.dialect);
  }

  /** Returns the number of handler calls. */
  async run(): Promise<number> {
    const { tick, advanceMs } = this.#setup;
    if (tick) {
      await this.#waitForWorker();
      await this.#call(...tick);
    }

    let leftMs = advanceMs;
    for (let rounds = 0; rounds < ROUNDS_MAX && this.#calls < CALLS_MAX; rounds++) {
      await this.#waitForWorker();
      // Before the round, or a message that comes due just after it would be in neither.
      const stepMs = leftMs && Math.min(leftMs, await this.#perform(untilNextDue(this.#dialect)));
      if (await this.#round()) continue;

      if (leftMs === 0) {
        // A started worker does this itself.
        if (!this.#setup.progress) await this.#perform(this.#records.settleDeleted(this.#setup.subscribers));
        this.#warnOfUntakenTopics();
        return this.#calls + this.#workerCalls;
      }

      // One due time after another, so that a deadline does not overtake an earlier delay.
      await this.#perform(advance(this.#dialect, stepMs));
      leftMs -= stepMs;
      rounds = 0;
    }
    throw new SendoffError("endless", `the outbox is not empty after ${this.#calls} calls; handlers may be sending in a loop`);
  }

  async #perform<T>(operation: Operation<T>): Promise<T> {
    return run(this.#setup.connection, () => operation) as T | Promise<T>;
  }

  /** Lets a started worker handle the committed messages. The rounds then find only what it cannot see. */
  async #waitForWorker(): Promise<void> {
    const { progress, subscribers } = this.#setup;
    // Inside a test's transaction, the rounds commit nothing for the worker, and their locks could block it.
    if (!progress || (this.#isNested && this.#hasWaited)) return;
    this.#hasWaited = true;
    if (this.#isNested && this.#dialect === "sqlite") return this.#checkWorkerIsDone(progress);

    const holding = subscribers.filter(({ options }) => options.waitMs);
    const deadline = performance.now() + WAIT_MS_MAX;
    let idleChecks = 0;
    while (performance.now() < deadline && (await progress.wait(deadline - performance.now()))) {
      this.#workerCalls += progress.take();
      // The relay's answer leaves out what `waitMs` holds. A test's snapshot may never see that end.
      if (this.#isNested || holding.length === 0) return;

      idleChecks = (await this.#perform(this.#records.hasUntriedDeliveries(holding))) ? 0 : idleChecks + 1;
      // A held delivery can run between the answer and the query.
      if (idleChecks === 2) return;
    }

    const advice = "it may be waiting for waitMs, or for a lock or a connection that the test holds";
    throw new SendoffError("busy", `the started worker has not handled its messages within ${WAIT_MS_MAX / 1000} s; ${advice}`);
  }

  async #checkWorkerIsDone(progress: Progress): Promise<void> {
    this.#workerCalls += progress.take();
    if (await this.#perform(this.#records.hasUntriedDeliveries(this.#setup.subscribers))) {
      throw invalid("on SQLite, the started worker cannot finish during the test's transaction; commit before drain");
    }
  }

  /** Handles what is due, and returns whether anything happened. */
  async #round(): Promise<boolean> {
    const { subscribers } = this.#setup;
    const dialect = this.#dialect;
    const due = await this.#perform(readOutbox(dialect, `quarantined_at IS NULL AND (due_at IS NULL OR due_at <= ${NOW[dialect]})`));
    if (due.size === 0) return false;

    let hasProgressed = await this.#runBarrierTasks([...due.values()].filter(isTask));

    const waiting = [...due].filter(([, message]) => !isTask(message) && !isCopy(message));
    const endings = await this.#perform(this.#records.alreadyAdmitted(subscribers));
    for (const subscriber of subscribers) {
      if (subscriber.options.latest) await this.#perform(markSuperseded(dialect, subscriber, waiting, endings, this.#records));
    }

    for (const [seq, message] of waiting) {
      const matching = subscribers.filter((subscriber) => takes(subscriber, message.topic));
      if (matching.length === 0) {
        this.#untakenTopics.add(message.topic);
      } else if (!this.#isStale(seq, message)) {
        await this.#handle(seq, message, matching, endings);
        hasProgressed = true;
      }
    }
    return hasProgressed;
  }

  /** The snapshot of a test's transaction still shows the messages that a started worker has taken since. */
  #isStale(seq: bigint, message: Delivery): boolean {
    const { progress } = this.#setup;
    return progress !== undefined && (this.#ended.has(seq) || progress.hasDelivered(message));
  }

  #warnOfUntakenTopics(): void {
    if (this.#untakenTopics.size === 0 || this.#setup.hasTarget) return;

    const topics = [...this.#untakenTopics].toSorted().map((topic) => JSON.stringify(topic));
    this.#setup.log("warn", `drain leaves messages in the outbox, because no subscriber takes their topics: ${topics.join(", ")}`);
  }

  async #runBarrierTasks(tasks: SentMessage[]): Promise<boolean> {
    if (tasks.length === 0) return false;

    if (this.#dialect === "postgres") {
      let hasProgressed = false;
      for (const task of tasks) hasProgressed = (await this.#perform(runPostgresTask(task))) || hasProgressed;
      return hasProgressed;
    }

    if (this.#isNested) throw invalid("on MySQL and SQLite, barriers need committed data; drain outside a transaction");
    await this.#setup.runTasks();
    return true;
  }

  async #handle(seq: bigint, message: Delivery, subscribers: Subscriber[], known: Endings): Promise<void> {
    const dialect = this.#dialect;
    const batch = await this.#perform(batchOf(dialect, message));
    const isCancelled = batch !== undefined && (await this.#perform(isBatchCancelled(dialect, batch)));

    const endings = new Map<string, Ending>();
    for (const subscriber of subscribers) {
      const ending = known.get(endingKey(seq, subscriber.name)) ?? (isCancelled ? CANCELLED : await this.#deliver(seq, subscriber, asDelivered(message, batch)));
      endings.set(subscriber.name, ending);
    }

    for (const [name, ending] of endings) await this.#perform(this.#records.recordOutcome(seq, name, ending));
    if (batch) {
      const failed = [...endings.values()].find(({ reason }) => reason);
      const error = failed?.error ? `${failed.reason}: ${failed.error}` : failed?.reason;
      await this.#perform(insert(dialect, buildCommand("report", batch, { members: [message.id], error })));
    }
    await this.#perform(deleteMessage(dialect, seq));
    this.#ended.add(seq);
  }

  /** An earlier handler of the same round may have aborted the message. */
  async #deliver(seq: bigint, subscriber: Subscriber, message: Delivery): Promise<Ending> {
    const { sentAt, now, isAborted } = await this.#perform(this.#records.standing(seq));
    if (isAborted) return CANCELLED;

    return { ...(await this.#call(subscriber, message, { seq, sentAt })), startedAt: now };
  }

  /** Throws every error, except that of a member that has failed for good. */
  async #call(subscriber: Subscriber, message: Delivery, { seq, sentAt, giveUp }: Call = {}): Promise<Ending> {
    const { database, connection, attempt } = this.#setup;
    const isMember = Boolean(message.headers[BATCH_HEADER]);
    const isLastAttempt = attempt >= (subscriber.options.attemptsMax ?? (isMember ? MEMBER_ATTEMPTS_MAX : Infinity));
    const consumer = giveUp ? `${subscriber.name}:give-up:${randomUUID()}` : subscriber.name;

    let hasCommitted = false;
    const transact = async (work: Work): Promise<void> => {
      // A savepoint has the level of the test's own transaction.
      const supervisor = new Supervisor({ isolation: this.#isNested ? undefined : subscriber.isolation, log: subscriber.log });
      await applyOnce(this.#transactions, { database, consumer, deliveries: [message], work }, supervisor);
      hasCommitted = true;
    };

    const results = new Map<Delivery, string>();
    const keepResult = async (): Promise<void> => {
      const json = results.get(message);
      if (json !== undefined && seq !== undefined) await this.#perform(this.#records.recordResult(seq, subscriber.name, json));
    };

    try {
      await handle({
        subscriber: counting(subscriber, () => this.#calls++),
        driver: this.#driver,
        pool: asPool(connection),
        contexts: new Map([[message, { signal: new AbortController().signal, attempt, isLastAttempt, sentAt, ...giveUp }]]),
        results,
        transact,
      });
    } catch (thrown) {
      // The next drain finds the message in the inbox, and does not call the handler again.
      if (hasCommitted) await keepResult();

      const reason = giveUpReason(thrown, isLastAttempt);
      if (!reason || giveUp || hasCommitted) throw thrown;

      const error = describe(thrown).error ?? null;
      if (subscriber.options.onGiveUp) await this.#call(givingUp(subscriber), message, { sentAt, giveUp: { reason, error, attempts: attempt } });
      if (!isMember) throw thrown;
      return { outcome: "discarded", failedAttempts: attempt, reason, error };
    }

    await keepResult();
    return { outcome: "handled", failedAttempts: attempt - 1 };
  }
}

function isTask({ topic }: Delivery): boolean {
  return topic.startsWith("$sendoff.");
}

/** A copy that is stored for one subscriber is left to a started worker, which delivers it. */
function isCopy({ topic, source }: Delivery): boolean {
  return topic.startsWith("_subscriber.") && source.startsWith("_subscriber.");
}

/** As in a worker, each subscriber has its own copy, and only a member has the batch's header. */
function asDelivered({ id, source, topic, key, headers, body }: Delivery, batch: string | undefined): Delivery {
  const kept = Object.entries(headers).filter(([name]) => batch || name !== BATCH_HEADER);
  return withJson({ id, source, topic, key, headers: Object.fromEntries(kept), body: Buffer.from(body) });
}
