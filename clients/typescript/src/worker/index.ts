// Runs handlers in this process, fed by a relay that runs as its child.

import { setTimeout } from "node:timers/promises";
import { poolDriver } from "../apply.js";
import type { Connection, SyncConnection, TransactionOf } from "../connection.js";
import type { Delivery } from "../delivery.js";
import type { Driver } from "../drivers/driver.js";
import { invalid, SendoffError } from "../errors.js";
import { type Log, type Logger, logTo, print } from "../log.js";
import { readText, writeListeners } from "../operation.js";
import { settings } from "../settings.js";
import { checkOptions } from "../validate.js";
import { Attempt, type Resources } from "./attempt.js";
import { findBinary, type Program } from "./binary.js";
import { stopAtDisconnect } from "./cluster.js";
import type { Around, AroundTransaction, AttemptContext, CallContext } from "./context.js";
import { describe } from "./describe.js";
import { Drain, type Setup } from "./drain.js";
import { Progress } from "./progress.js";
import { type Batch, PROTOCOL, Relay, type Result } from "./relay.js";
import { makeTick, type Schedule, scheduleFields, type Tick, type TickTimes } from "./schedule.js";
import { explainMissingStore, poolSettings, type PoolSettings } from "./store.js";
import { checkCount, counting, givingUp, type Options, registration, type ScheduleOptions, type SubscribeOptions, type Subscriber, subscriber } from "./subscriber.js";
import { runTasks } from "./tasks.js";
import { announceToThreads, isRunByParentThread } from "./threads.js";
import { Turns } from "./turns.js";

export interface WorkerOptions {
  /**
   * The URL of the pool's database. Default: the variable `SENDOFF_STORE`, the configuration file, or the pool's own.
   *
   * If no store is configured, the relay connects with the pool's settings. To get the current password, the worker
   * calls the `password` function of pg or Postgres.js, Knex's `connection` function, or Sequelize's `beforeConnect`
   * hooks. It does so at each start of the relay, and when the relay fails to connect. At the same times, it restores
   * the temporary file of the certificates that the pool trusts, if that was deleted.
   *
   * The relay checks the server's certificate as the driver does. So with pg, `sslmode=require` checks the issuer and
   * the host name. With mysql2 and no `ca`, the relay is stricter: it checks the host name even without
   * `verifyIdentity`. Prisma hides `pg.defaults.ssl` from the worker, so set `ssl` in its adapter instead.
   *
   * Except on SQLite, these need `store`:
   *
   * - Kysely, `Bun.SQL`, Prisma 8, Prisma's MariaDB adapter and your own adapters, which hide their settings.
   * - A pool that opens its own streams, and Sequelize with `replication`.
   * - A pool whose `ssl` sets anything but `ca`, `rejectUnauthorized`, `require`, `verifyIdentity`, `minVersion` and
   *   `maxVersion`, such as a client's `key`. The error names the setting. A `servername` that equals the host is
   *   accepted, as is an empty `checkServerIdentity` function.
   * - Postgres.js with a `path` that does not end in `.s.PGSQL.PORT`.
   */
  store?: string | undefined;
  /** How many handlers hold a transaction at once. Default: half of the pool, and at most 8. */
  concurrency?: number | undefined;
  /** The target of topics that have no subscriber, such as a broker's URL. */
  to?: string | undefined;
  /** The address of the console, health checks and metrics. */
  listen?: string | undefined;
  /** The path of a configuration file for the relay. */
  config?: string | undefined;
  /** The path of the `sendoff` program. Default: `SENDOFF_BINARY`, the package `sendoff-cli`, or the PATH. */
  binary?: string | undefined;
  /** Wraps every handler, for logging, error reports or a context. */
  around?: Around | undefined;
  /** Wraps every handler with its transaction, so it can choose a tenant. With it, `batchMax` is ignored. */
  aroundTransaction?: AroundTransaction | undefined;
  /**
   * Receives handlers' errors and the relay's log. Default: standard error.
   *
   * The exception is in the field `err`, or `stack` for winston, and may quote the body. NestJS gets it as the stack,
   * and the other fields as JSON after the message.
   *
   * Operators see a failure with up to three causes, and the stack frames of each. The first error of an
   * `AggregateError` counts as its cause. Node.js records only ten frames, which a library can fill. If your handler's
   * line is missing, as with Kysely on SQLite, start Node.js with `--stack-trace-limit=50`. With Knex, set its option
   * `asyncStackTraces` instead.
   */
  logger?: Logger | undefined;
  /** Receives handlers' errors, and the relay's if it ends. They are then not printed, but `logger` still gets them. */
  onError?: ((error: unknown, context: { subscriber?: string; message?: Delivery }) => void) | undefined;
}

export interface DrainOptions {
  /** Lets this much time pass, for delayed messages and barriers' deadlines. */
  advanceMs?: number | undefined;
  /** The attempt that handlers see. Default 1. If the last one fails, `onGiveUp` runs. */
  attempt?: number | undefined;
}

export interface RunTickOptions extends TickTimes, DrainOptions {
  /** As for `drain`. Default: the worker's pool. */
  connection?: Connection | undefined;
}

const OPTIONS = ["store", "concurrency", "to", "listen", "config", "binary", "around", "aroundTransaction", "logger", "onError"];
const START_MS = 10_000;
const RESTART_MS = { first: 250, max: 30_000 };

/** From `start` to `stop`. */
interface Run {
  stopping: AbortController;
  progress: Progress;
  started?: Promise<void>;
  relay?: Relay;
  ended?: Promise<unknown>;
}

/**
 * Runs handlers in this process, fed by a relay that runs as its child.
 *
 * Call `subscribe` before `start`, which rejects a bad configuration. A handler inherits no `AsyncLocalStorage` value
 * from the caller of `start`, or from another handler. Set such values in `around`.
 *
 * ## Exits
 *
 * The worker handles no signals, so call `stop` on `SIGTERM`, before you close the pool.
 *
 * `process.exit(0)` releases the running messages as `stop` does, unless a handler or a function that it awaits makes
 * the call. Any other exit without `stop` counts as a crash.
 *
 * With `node:cluster`, start a worker in each process. When the primary disconnects a process, its worker stops, so
 * that the process can exit. A child of `child_process.fork` keeps its worker after a disconnection, even if its parent
 * has ended. To end it then, call `stop` on the event `disconnect`.
 *
 * On a thread of `node:worker_threads`, `start` does nothing if the parent had already started the same subscribers.
 * So a thread pool may import your application's module.
 *
 * ## Timeouts
 *
 * At the timeout, the worker closes the handler's connection, without using the pool. On MySQL it also sends `KILL`
 * from a new connection. On PostgreSQL the server ends a transaction that is idle, or a statement that runs, for 2 s
 * longer than the timeout. Synchronous code cannot be interrupted.
 *
 * Prisma, `Bun.SQL`, Postgres.js 3, Kysely on MySQL and adapters hide their connections. The worker rolls back instead,
 * and cancels a running statement once the pool has a free connection. Set the driver's own network timeout, or a
 * connection that goes silent keeps its place in the pool, and on MySQL its locks.
 *
 * The worker sets Prisma's `timeout` to 2 s more than `timeoutMs`. Before Prisma 8, it sets `maxWait` to the same.
 * With Prisma 7, for webhooks and `drain` both are 30 minutes, unless you have changed them in `transactionOptions`.
 *
 * ## Ambient transactions
 *
 * If typeorm-transactional or `@nestjs-cls/transactional` manages the pool, a handler's transaction becomes that
 * library's current transaction. So `@Transactional()` services, `txHost.tx` and the repositories that
 * typeorm-transactional patches all join it. `runOnTransactionCommit` waits for the real commit. This also applies to
 * `context.transaction`, webhooks and `drain`.
 *
 * Set the library up before the first handler runs, and give Sendoff the same pool object. Sendoff finds the library
 * among the modules that Node.js has loaded, so keep both out of a bundle. With a bundled typeorm-transactional, each
 * attempt fails before the handler runs. Sendoff cannot detect a bundled `@nestjs-cls/transactional`, whose writes then
 * commit by themselves.
 *
 * ## SQLite
 *
 * The relay writes to the same file as your application. So give each connection a busy timeout: better-sqlite3 has one
 * by default, and `bun:sqlite` needs `PRAGMA busy_timeout = 5000`. Without one, `start` warns.
 *
 * A transaction that reads and then writes must take the write lock first. Otherwise it can fail with `SQLITE_BUSY`,
 * whatever the timeout. A handler's transaction already has the lock.
 *
 * - With better-sqlite3 and `bun:sqlite`, begin with `db.transaction(work).immediate()`.
 * - With Drizzle, begin with `db.transaction(work, { behavior: "immediate" })`.
 * - With any other driver, make the first statement a write, such as `DELETE FROM sendoff_outbox WHERE 0`.
 */
export class Worker<D extends Connection = Connection> {
  readonly #resources: Resources;
  readonly #options: WorkerOptions;
  readonly #log: Log;
  readonly #concurrency: number;
  readonly #subscribers = new Map<string, Subscriber>();
  /** The attempts that hold a transaction, and the others by their row. */
  readonly #transactions = new Set<Attempt>();
  readonly #calls = new Map<number | undefined, Attempt>();
  #run: Run | undefined;

  constructor(database: D, options: WorkerOptions = {}) {
    checkOptions("the worker's options", options, OPTIONS);
    for (const hook of ["around", "aroundTransaction"] as const) {
      if (options[hook] !== undefined && typeof options[hook] !== "function") throw invalid(`${hook} must be a function`);
    }
    const driver = poolDriver(database);
    this.#options = { ...options };
    this.#log = options.logger === undefined ? print : logTo(options.logger);
    this.#concurrency = concurrency(driver, options.concurrency);
    this.#resources = { database, driver, turns: new Turns(this.#concurrency), rejections: new Map() };
  }

  /** Whether the subscribers are registered and the relay can work. Use it for a readiness check. */
  get isReady(): boolean {
    return Boolean(this.#run?.relay?.isReady && !this.#run.stopping.signal.aborted);
  }

  /**
   * Calls `work` with the pool and holds no connection, for a handler that calls another service. Each message is
   * delivered at least once, in key order.
   */
  subscribe(
    name: string,
    topics: string | readonly string[],
    work: (db: D, message: Delivery, context: CallContext<TransactionOf<D>>) => unknown,
    options: SubscribeOptions<TransactionOf<D>> & { transaction: false },
  ): this;
  /**
   * Calls `work` in a transaction for each message whose topic matches. Each subscriber applies a message once, in key
   * order. An error rolls back and is retried, except that `Reject` quarantines the message.
   *
   * `topics` is a pattern or an array of them. A name has 1 to 64 ASCII letters, digits, hyphens and underscores. A
   * schedule cannot share its name with a subscriber.
   */
  subscribe(
    name: string,
    topics: string | readonly string[],
    work: (tx: TransactionOf<D>, message: Delivery, context: AttemptContext) => D extends SyncConnection ? undefined | void : unknown,
    options?: SubscribeOptions<TransactionOf<D>> & { transaction?: true | undefined },
  ): this;
  subscribe(name: string, topics: string | readonly string[], work: unknown, options: Options = {}): this {
    return this.#add({ name, topics: [topics].flat(), work: work as Subscriber["work"], options });
  }

  /** Calls `work` with the pool for each tick, and holds no connection. A tick is delivered at least once. */
  schedule(
    name: string,
    schedule: Schedule,
    work: (db: D, tick: Tick, context: CallContext<TransactionOf<D>>) => unknown,
    options: ScheduleOptions<TransactionOf<D>> & { transaction: false },
  ): this;
  /**
   * Calls `work` in a transaction for each tick, which is applied once across all replicas. Runs never overlap.
   * After a long run or an outage, only the latest tick runs, unless `periodMaxMs` is set.
   */
  schedule(
    name: string,
    schedule: Schedule,
    work: (tx: TransactionOf<D>, tick: Tick, context: AttemptContext) => D extends SyncConnection ? undefined | void : unknown,
    options?: ScheduleOptions<TransactionOf<D>> & { transaction?: true | undefined },
  ): this;
  schedule(name: string, schedule: Schedule, work: unknown, options: Options = {}): this {
    return this.#add({ name, topics: [], schedule: scheduleFields(schedule), work: work as Subscriber["work"], options });
  }

  #add(given: Pick<Subscriber, "name" | "topics" | "schedule" | "work" | "options">): this {
    if (this.#run) throw invalid("subscribe before starting the worker");
    const { name } = given;
    const { around, aroundTransaction } = this.#options;
    const added = subscriber(this.#resources.driver, { ...given, around, aroundTransaction, log: this.#log });

    const namesake = this.#subscribers.get(name);
    if (namesake && (namesake.schedule || added.schedule)) throw invalid(`a schedule needs a name of its own, but ${name} is used twice; rename one`);
    if (namesake) throw invalid(`two subscribers are called ${name}; give one several topics instead`);

    this.#subscribers.set(name, added);
    return this;
  }

  /**
   * Starts the relay, and resolves once the subscribers are registered: they get every message that commits after that.
   * If the database is unreachable, it resolves after 10 seconds with a warning, and the relay keeps trying.
   */
  async start(): Promise<void> {
    if (this.#run) throw invalid("the worker has already been started");
    if (this.#subscribers.size === 0) throw invalid("the worker has no subscriber");

    const names = [...this.#subscribers.keys()];
    if (isRunByParentThread(names)) return this.#log("info", "the worker does not start on this thread, because its parent thread runs it");

    const run: Run = { stopping: new AbortController(), progress: new Progress() };
    this.#run = run;
    announceToThreads(names, run.stopping.signal);
    stopAtDisconnect(() => void this.stop(), run.stopping.signal);
    run.started = this.#begin(run);
    return run.started;
  }

  async #begin(run: Run): Promise<void> {
    try {
      const program = this.#program();
      const pool = await this.#poolSettings();
      program.env["SENDOFF_POOL_URL"] = pool?.url;
      program.env["SENDOFF_POOL_TLS"] = pool?.tlsMode;
      await this.#checkSqlite();
      if (!run.stopping.signal.aborted) await this.#awaitReady(this.#launch(run, program));
      run.ended ??= this.#keepRunning(run, program);
    } catch (error) {
      if (run.stopping.signal.aborted) return;
      this.#run = undefined;
      run.stopping.abort();
      run.progress.close();
      throw await explainMissingStore(error, this.#resources.database);
    }
  }

  /**
   * Waits for running handlers, by default for 30 seconds, and then rolls them back. Their messages are delivered again.
   *
   * `isReady` is false from this call on.
   */
  async stop(options: { timeoutMs?: number | undefined } = {}): Promise<void> {
    checkOptions("the options", options, ["timeoutMs"]);
    const timeoutMs = checkCount("timeoutMs", options.timeoutMs ?? 30_000, 3_600_000, 0);
    const run = this.#run;
    if (!run) return;
    run.stopping.abort();
    run.progress.close();
    await run.relay?.stop(timeoutMs);
    await run.ended;
    const reason = new SendoffError("stopped", "the worker has stopped");
    await Promise.all([...this.#transactions, ...this.#calls.values()].map((attempt) => attempt.abandon(reason)));
    if (this.#run === run) this.#run = undefined;
  }

  /**
   * For tests: runs the subscribers on the outbox until nothing is left, without a relay, and returns the number of calls.
   * The connection may be in a transaction. A handler's error is thrown, and its message stays.
   *
   * If the worker is started, it handles the committed messages. This call waits for that, and throws their first error.
   *
   * On MySQL and SQLite, `drain` runs the binary to complete barriers, with the address of the drained connection. If
   * the connection hides its address, `drain` uses `store`, and throws if that is another database.
   */
  async drain(connection: Connection = this.#resources.database, options: DrainOptions = {}): Promise<number> {
    checkOptions("the options", options, ["advanceMs", "attempt"]);
    return this.#drain(connection, options);
  }

  /**
   * For tests: runs one tick of a schedule, and then drains. Returns the number of calls, including the tick's.
   *
   * It needs the binary, and can run the same `at` twice.
   */
  async runTick(name: string, options: RunTickOptions): Promise<number> {
    checkOptions("the options", options, ["at", "since", "connection", "advanceMs", "attempt"]);
    const one = this.#subscribers.get(name);
    if (!one?.schedule) throw invalid(`the worker has no schedule called ${JSON.stringify(name)}`);
    const tick = await makeTick(this.#program(), name, one.schedule, options);
    return this.#drain(options.connection ?? this.#resources.database, options, [one, tick]);
  }

  async #drain(connection: Connection, options: DrainOptions, tick?: Setup["tick"]): Promise<number> {
    // The application may not have waited for its start.
    await this.#run?.started?.catch(() => {});

    return new Drain({
      database: this.#resources.database,
      connection,
      tick,
      subscribers: [...this.#subscribers.values()],
      advanceMs: checkCount("advanceMs", options.advanceMs ?? 0, 1e12, 0),
      attempt: checkCount("attempt", options.attempt ?? 1, 2 ** 31 - 1),
      runTasks: () => runTasks(connection, this.#program()),
      hasTarget: Boolean(this.#options.to ?? process.env["SENDOFF_TO"]),
      log: this.#log,
      progress: this.#run?.progress,
    }).run();
  }

  #program(): Program {
    const { store, to, listen, config, binary } = this.#options;
    const given = { SENDOFF_STORE: store, SENDOFF_TO: to, SENDOFF_RELAY_LISTEN: listen, SENDOFF_CONFIG: config };
    const env: NodeJS.ProcessEnv = { ...process.env };
    for (const [name, value] of Object.entries(given)) if (value !== undefined) env[name] = value;
    if (this.#resources.driver.dialect === "postgres") env["SENDOFF_POSTGRES_SCHEMA"] = settings.schema;
    return { binary: findBinary(binary), env };
  }

  /** The relay may have a store of its own, so a password function that fails is only logged. */
  #poolSettings(): Promise<PoolSettings | undefined> {
    const { database, driver } = this.#resources;
    // The error's text may have a secret.
    return poolSettings(database, driver.dialect).catch((error: unknown) => void this.#log("warn", `reading the pool's login failed with ${Object(error).name}`));
  }

  async #poolUrl(): Promise<string | undefined> {
    return (await this.#poolSettings())?.url;
  }

  /** Returns the query's one value, or undefined if it fails. */
  async #probe(sql: string): Promise<string | undefined> {
    try {
      const { rows } = await this.#resources.driver.execute({ sql, values: [], returnsRows: true });
      const [value] = Object.values(rows[0]!);
      return value instanceof Uint8Array ? readText(value)! : value?.toString();
    } catch {
      return undefined;
    }
  }

  async #checkSqlite(): Promise<void> {
    if (this.#resources.driver.dialect !== "sqlite" || (await this.#probe("SELECT * FROM pragma_busy_timeout")) !== "0") return;
    this.#log("warn", "the SQLite connection has no busy timeout, so its writes fail whenever the relay writes; run PRAGMA busy_timeout = 5000");
  }

  #launch(run: Run, program: Program): Relay {
    const relay: Relay = new Relay(program, [], {
      deliver: (name, batch) => this.#deliver(relay, run.progress, this.#subscribers.get(name)!, batch),
      probe: (sql) => this.#probe(sql),
      poolUrl: () => this.#poolUrl(),
      log: this.#log,
      progress: run.progress,
    });
    const { dialect } = this.#resources.driver;
    relay.send({
      type: "start",
      protocol: PROTOCOL,
      concurrency: this.#concurrency,
      pool: { dialect, schema: dialect === "postgres" ? settings.schema : undefined },
      heartbeat: true,
      log: Boolean(this.#options.logger),
      subscribers: [...this.#subscribers.values()].map(registration),
    });
    writeListeners.add(relay.hint);
    void relay.ended.then(() => writeListeners.delete(relay.hint));
    return (run.relay = relay);
  }

  async #awaitReady({ ready }: Relay): Promise<void> {
    if (!(await Promise.race([ready, setTimeout(START_MS, true, { ref: false })]))) return;
    void this.#report(new SendoffError("relay", `the relay is not ready after ${START_MS / 1000} s, and keeps trying; see its log`), {});
  }

  async #keepRunning(run: Run, program: Program): Promise<void> {
    const { signal } = run.stopping;
    for (let delay = RESTART_MS.first; run.relay; delay = Math.min(2 * delay, RESTART_MS.max)) {
      const since = Date.now();
      const error = await run.relay.ended;
      if (signal.aborted) return;
      // Their claims will pass to another worker, and no rollback can undo a call.
      for (const call of this.#calls.values()) void call.abandon(new SendoffError("relay", "the relay has ended"));
      if (Date.now() - since > RESTART_MS.max) delay = RESTART_MS.first;
      void this.#report(new SendoffError("relay", `${error?.message ?? "the relay was stopped"}; starting it again in ${delay} ms`), {});
      await setTimeout(delay, undefined, { signal }).catch(() => {});
      if (!signal.aborted) program.env["SENDOFF_POOL_URL"] = (await this.#poolUrl()) ?? program.env["SENDOFF_POOL_URL"];
      if (signal.aborted) return;
      this.#launch(run, program);
    }
  }

  async #deliver(relay: Relay, progress: Progress, taker: Subscriber, batch: Batch): Promise<Result> {
    progress.delivered(batch.deliveries);
    const counted = counting(batch.giveUp ? givingUp(taker) : taker, () => progress.called());
    const attempt = new Attempt(this.#resources, counted, batch);
    const release = this.#admit(attempt);
    if (!release) return { outcome: attempt.subscriber.transaction ? "unavailable" : "postponed", error: "earlier handlers are still running" };

    const context = { subscriber: taker.name, message: batch.deliveries[0]! };
    const outcome = await attempt.run(() => {
      relay.send({ type: "overdue", id: batch.id });
      const error = new SendoffError("timeout", "the handler has timed out and is still running, so its key waits; pass on its signal");
      progress.failed(error);
      void this.#report(error, context);
    });
    release();
    if (!("cause" in outcome)) return outcome;

    const { cause, ...result } = outcome;
    if (attempt.failsDrain(outcome)) progress.failed(cause);
    // A postponement is no failure. The messages of a failed batch come again, one at a time.
    const isFailure = result.after_ms === undefined && batch.deliveries.length === 1;
    // A handler is meant to fail after an abort, so nobody needs to look into that.
    if (isFailure) void this.#report(cause, context, attempt.isCancelled ? "warn" : "error");
    return result.outcome === "applied" ? result : { ...result, ...describe(cause, true) };
  }

  /** A relay that was restarted does not know of its predecessor's deliveries. Returns what to call at the attempt's end. */
  #admit(attempt: Attempt): (() => void) | undefined {
    if (attempt.subscriber.transaction) {
      if (this.#isFull()) return undefined;
      this.#transactions.add(attempt);
      return () => this.#transactions.delete(attempt);
    }
    const seq = attempt.batch.claims[0]?.[0];
    if (this.#calls.has(seq)) return undefined;
    this.#calls.set(seq, attempt);
    return () => this.#calls.delete(seq);
  }

  #isFull(): boolean {
    if (this.#transactions.size < this.#concurrency) return false;
    return [...this.#transactions].filter((attempt) => attempt.countsAsTransaction).length >= this.#concurrency;
  }

  async #report(error: unknown, context: { subscriber?: string; message?: Delivery }, level: "warn" | "error" = "error"): Promise<void> {
    const { subscriber: name, message } = context;
    const { onError, logger } = this.#options;
    try {
      if (onError) await onError.call(this.#options, error, context);
      if (onError && !logger) return;
    } catch (err) {
      this.#log("error", "onError failed", { err });
    }
    if (!message) return this.#log("error", (error as Error).message);
    const { id, source, topic } = message;
    this.#log(level, `subscriber ${name} failed on message ${JSON.stringify(id)}`, { subscriber: name, id, source, topic, err: error });
  }
}

function concurrency({ dialect, poolSize }: Driver, given: number | undefined): number {
  // SQLite has one writer at a time.
  const size = dialect === "sqlite" ? 1 : poolSize;
  if (given === undefined) return Math.max(1, Math.min(8, Math.floor((size ?? 8) / 2)));
  checkCount("concurrency", given, 1000);
  if (given > 1 && size !== undefined && given >= size) {
    throw invalid(dialect === "sqlite" ? "on SQLite, concurrency must be 1" : `concurrency must be below the pool's size, ${size}`);
  }
  return given;
}
