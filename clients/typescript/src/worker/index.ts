// Runs handlers in this process, fed by a relay that runs as its child.

import { setTimeout } from "node:timers/promises";
import { checkWork, poolDriver } from "../apply.js";
import type { Connection, SyncConnection, TransactionOf } from "../connection.js";
import type { Delivery } from "../delivery.js";
import type { Driver } from "../drivers/driver.js";
import { invalid, SendoffError } from "../errors.js";
import { writeListeners } from "../operation.js";
import { settings } from "../settings.js";
import { checkOptions } from "../validate.js";
import { attempt } from "./attempt.js";
import { findBinary } from "./binary.js";
import { drain } from "./drain.js";
import { type Batch, type Program, Relay, type Result } from "./relay.js";
import { checkCount, type HandlerContext, type SubscribeOptions, type Subscriber, subscriber } from "./subscriber.js";

export type { HandlerContext, SubscribeOptions };

export interface WorkerOptions {
  /** The URL of the pool's database. Default: the variable `SENDOFF_STORE`. */
  store?: string | undefined;
  /** How many transactions run at once. Default: half of the pool, and at most 8. */
  concurrency?: number | undefined;
  /** The target of topics that have no subscriber, such as a broker's URL. */
  to?: string | undefined;
  /** The address of the console, health checks and metrics. */
  listen?: string | undefined;
  /** The path of a configuration file for the relay. */
  config?: string | undefined;
  /** The path of the `sendoff` program. Default: `SENDOFF_BINARY`, the package `sendoff-cli`, or the PATH. */
  binary?: string | undefined;
  /** Receives handlers' errors, and the relay's if it ends. Default: print them. */
  onError?: ((error: unknown, context: { subscriber?: string; message?: Delivery }) => void) | undefined;
}

export interface DrainOptions {
  /** Lets this much time pass, for delayed messages and barriers' deadlines. */
  advanceMs?: number | undefined;
}

const OPTIONS = ["store", "concurrency", "to", "listen", "config", "binary", "onError"];
const START_MS = 10_000;
const RESTART_MS = { first: 250, max: 30_000 };

/** From `start` to `stop`. */
interface Run {
  stopping: AbortController;
  relay?: Relay;
  ended?: Promise<unknown>;
}

export class Worker<D extends Connection = Connection> {
  readonly #database: D;
  readonly #driver: Driver;
  readonly #options: WorkerOptions;
  readonly #concurrency: number;
  readonly #subscribers = new Map<string, Subscriber>();
  readonly #attempts = new Map<AbortController, Promise<unknown>>();
  #run: Run | undefined;

  constructor(database: D, options: WorkerOptions = {}) {
    checkOptions("the worker's options", options, OPTIONS);
    this.#database = database;
    this.#driver = poolDriver(database);
    this.#options = { ...options };
    this.#concurrency = concurrency(this.#driver, options.concurrency);
  }

  /**
   * Calls `work` in a transaction for each message whose topic matches. Each subscriber applies a message once, in key
   * order. An error rolls back and is retried, except that `Reject` quarantines the message.
   */
  subscribe(
    name: string,
    topics: string | readonly string[],
    work: (tx: TransactionOf<D>, message: Delivery, context: HandlerContext) => D extends SyncConnection ? undefined | void : unknown,
    options: SubscribeOptions = {},
  ): this {
    if (this.#run) throw invalid("subscribe before starting the worker");
    checkWork(this.#driver, work);
    const added = subscriber(name, topics, work as Subscriber["work"], options);
    if (this.#subscribers.has(name)) throw invalid(`two subscribers are called ${name}; give one several topics instead`);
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
    const run: Run = (this.#run = { stopping: new AbortController() });
    try {
      const program = await this.#program();
      if (!run.stopping.signal.aborted) await this.#awaitReady(this.#launch(run, program));
      run.ended ??= this.#keepRunning(run, program);
    } catch (error) {
      if (run.stopping.signal.aborted) return;
      this.#run = undefined;
      throw error;
    }
  }

  /** Waits for running handlers, by default for 30 seconds, and then rolls them back. Their messages are delivered again. */
  async stop(options: { timeoutMs?: number | undefined } = {}): Promise<void> {
    checkOptions("the options", options, ["timeoutMs"]);
    const timeoutMs = checkCount("timeoutMs", options.timeoutMs ?? 30_000, 3_600_000, 0);
    const run = this.#run;
    if (!run) return;
    run.stopping.abort();
    await run.relay?.stop(timeoutMs);
    await run.ended;
    for (const controller of this.#attempts.keys()) controller.abort(new SendoffError("stopped", "the worker has stopped"));
    await Promise.all(this.#attempts.values());
    if (this.#run === run) this.#run = undefined;
  }

  /**
   * For tests: runs the subscribers on the outbox until nothing is left, without a relay, and returns the number of calls.
   * The connection may be in a transaction. A handler's error is thrown, and its message stays.
   */
  async drain(connection: Connection = this.#database, options: DrainOptions = {}): Promise<number> {
    checkOptions("the options", options, ["advanceMs"]);
    return drain({
      connection,
      subscribers: [...this.#subscribers.values()],
      advanceMs: checkCount("advanceMs", options.advanceMs ?? 0, 1e12, 0),
      runTasks: async () => new Relay(await this.#program(), ["--run-tasks"]).finish(),
    });
  }

  async #program(): Promise<Program> {
    const { store, to, listen, config, binary } = this.#options;
    const given = { SENDOFF_STORE: store, SENDOFF_TO: to, SENDOFF_RELAY_LISTEN: listen, SENDOFF_CONFIG: config };
    const env: NodeJS.ProcessEnv = { ...process.env };
    for (const [name, value] of Object.entries(given)) if (value !== undefined) env[name] = value;
    if (this.#driver.dialect === "postgres") env["SENDOFF_POSTGRES_SCHEMA"] = settings.schema;
    return { binary: await findBinary(binary), env };
  }

  #launch(run: Run, program: Program): Relay {
    const relay = new Relay(program, [], (name, batch) => this.#deliver(name, batch));
    const subscribers = [...this.#subscribers.values()].map(({ name, topics, attemptsMax, timeoutMs, batchMax }) => (
      { name, topics, attempts_max: attemptsMax, timeout_ms: timeoutMs, batch_max: batchMax }
    ));
    relay.send({ type: "start", protocol: 1, concurrency: this.#concurrency, subscribers });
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
      if (Date.now() - since > RESTART_MS.max) delay = RESTART_MS.first;
      void this.#report(new SendoffError("relay", `${error?.message ?? "the relay was stopped"}; starting it again in ${delay} ms`), {});
      await setTimeout(delay, undefined, { signal }).catch(() => {});
      if (signal.aborted) return;
      this.#launch(run, program);
    }
  }

  async #deliver(name: string, batch: Batch): Promise<Result> {
    // A relay that was restarted does not know of its predecessor's deliveries.
    if (this.#attempts.size >= this.#concurrency) return { outcome: "unavailable", error: "earlier handlers are still running" };
    const controller = new AbortController();
    const running = attempt(this.#database, this.#subscribers.get(name)!, batch, controller);
    this.#attempts.set(controller, running);
    const { cause, ...result } = await running;
    this.#attempts.delete(controller);
    const { deliveries } = batch;
    // The messages of a failed batch come again, one at a time.
    if (result.outcome !== "applied" && deliveries.length === 1) void this.#report(cause, { subscriber: name, message: deliveries[0]! });
    return result;
  }

  async #report(error: unknown, context: { subscriber?: string; message?: Delivery }): Promise<void> {
    const { subscriber: name, message } = context;
    try {
      if (this.#options.onError) return await this.#options.onError(error, context);
    } catch (failure) {
      console.error("sendoff: onError failed:", failure);
    }
    if (message) console.error("sendoff: subscriber %s failed on message %j:", name, message.id, error);
    else console.error("sendoff: %s", (error as Error).message);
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
