// One `sendoff worker` process, and the protocol of docs/contributing/worker-protocol.md.

import { AsyncResource } from "node:async_hooks";
import { type ChildProcessByStdio, spawn } from "node:child_process";
import type { Readable, Writable } from "node:stream";
import type { Claim } from "../claim.js";
import { type Delivery, withJson } from "../delivery.js";
import { SendoffError } from "../errors.js";
import type { Fields, Level, Log } from "../log.js";
import { toDate } from "../message-details.js";
import { notStarted, type Program } from "./binary.js";
import { isCalledByHandler } from "./caller.js";
import type { GiveUp } from "./context.js";
import type { Progress } from "./progress.js";
import { Watchdog } from "./watchdog.js";

export interface Result {
  outcome: "applied" | "failed" | "rejected" | "unavailable" | "disconnected" | "postponed" | "throttled";
  after_ms?: number;
  undecodable?: boolean;
  error?: string;
  detail?: string;
  stack?: string;
  /** The JSON of the handler's result, if no transaction has stored it. */
  result?: string;
}

export interface Batch {
  id: number;
  consumer: string;
  giveUp: GiveUp | undefined;
  /** Its successor must not start while its handler runs, even after a rollback. */
  isExclusive: boolean;
  deliveries: Delivery[];
  attempts: { attempt: number; isLastAttempt: boolean; sentAt: Date }[];
  claims: Claim[];
  /** Called if a message or its barrier is cancelled with `abort`. Without a seq, it applies to every message. */
  onAbort?: (seq?: number) => void;
  /** On SQLite, the relay spaces out all workers' transactions, so that the application can write too. */
  writeTurn?: { take(): Promise<void>; end(): void };
  onTurn?: () => void;
}

/** What the relay asks of its worker. No method rejects. */
export interface Application {
  deliver(subscriber: string, batch: Batch): Promise<Result>;
  probe(sql: string): Promise<string | undefined>;
  poolUrl(): Promise<string | undefined>;
  log: Log;
  progress: Progress;
}

type Delivered = Omit<Delivery, "body" | "json"> & {
  body: string;
  seq: number;
  claim: number;
  attempt: number;
  last_attempt: boolean;
  sent_at_us: number;
  give_up?: GiveUp;
};

type Line =
  | { type: "ready" }
  | { type: "health"; ready: boolean }
  | { type: "heartbeat"; silence_max_ms: number }
  | { type: "probe"; sql: string }
  | { type: "drained" }
  | { type: "credentials" }
  | { type: "log"; level: Level; message: string; fields: Fields }
  | { type: "error"; error: string }
  | { type: "abort"; id: number }
  | { type: "abort_message"; id: number; seq: number }
  | { type: "turn"; id: number }
  | { type: "deliver"; id: number; subscriber: string; consumer: string; exclusive?: boolean; takes_turns?: boolean; messages: Delivered[] };

export const PROTOCOL = 6;
const FINISH_MS = 30_000;
const EXIT_MS = 15_000;

/** Lines are handled in the context that loaded this module, so that none inherits from whatever started the worker. */
const root = new AsyncResource("sendoff");
const running = new Set<Relay>();

/** Without a stop, a relay takes an exit for a crash. That is right for a failure, and for a handler that exits. */
function stopAtExit(code: number): void {
  if (code === 0 && !isCalledByHandler()) for (const relay of running) void relay.stop(0);
}

export class Relay {
  isReady = false;
  /** Rejects if the process ends first. */
  readonly ready: Promise<void>;
  /** Resolves once the process has ended, with an error unless it ended normally. */
  readonly ended: Promise<SendoffError | undefined>;
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly #unanswered = new Map<number, Batch>();
  #error: SendoffError | undefined;
  #hintedAt = 0;

  constructor({ binary, env }: Program, options: string[], application?: Application) {
    // Detached, so that Ctrl-C or a kill of the process group leaves it time to release its claims.
    const child = spawn(binary, ["worker", ...options], { env, detached: true, stdio: ["pipe", "pipe", "inherit"] });
    this.#child = child;
    if (running.add(this).size === 1) process.on("exit", stopAtExit);
    // `ended` reports a broken pipe.
    child.stdin.on("error", () => {});
    child.on("error", (error) => (this.#error ??= notStarted(binary, error) ?? new SendoffError("relay", error.message)));

    const watchdog = new Watchdog(() => this.#killFrozen(application));
    this.ended = new Promise((resolve) => {
      child.on("close", (code, signal) => {
        watchdog.stop();
        this.isReady = false;
        running.delete(this);
        if (running.size === 0) process.off("exit", stopAtExit);
        resolve(code === 0 ? undefined : (this.#error ?? new SendoffError("relay", `the relay ended with ${signal ?? `code ${code}`}`)));
      });
    });

    this.ready = new Promise((resolve, reject) => {
      void this.ended.then((error) => reject(error ?? new SendoffError("relay", "the relay was stopped before it was ready")));
      readLines(child.stdout, (text) => {
        const line = parse(text);
        watchdog.reset();
        if (line?.type === "heartbeat") watchdog.watch(line.silence_max_ms);
        if (line?.type === "error") this.#error = new SendoffError("relay", line.error);
        if (line?.type === "ready") resolve();
        // The inner scope keeps an `enterWith` from changing the root.
        if (application) root.runInAsyncScope(() => new AsyncResource("sendoff").runInAsyncScope(() => void this.#serve(application, line)));
      });
    });
    this.ready.catch(() => {});
  }

  #killFrozen(application: Application | undefined): void {
    this.isReady = false;
    this.#child.kill("SIGKILL");
    // If the binary is a wrapper, its own child would keep the pipe open.
    this.#child.stdout.destroy();
    application?.log("error", "the relay has stopped responding; replacing it", { event: "relay_frozen" });
  }

  async #serve(application: Application, line: Line | undefined): Promise<void> {
    switch (line?.type) {
      case "ready":
        this.isReady = true;
        return application.progress.relayIsReady(() => this.send({ type: "drain" }));
      case "health":
        this.isReady = line.ready;
        return;
      case "drained":
        return application.progress.drained();
      case "deliver": {
        const batch = batchOf(line);
        if (line.takes_turns) batch.writeTurn = this.#writeTurnOf(batch);
        this.#unanswered.set(line.id, batch);
        const result = await application.deliver(line.subscriber, batch);
        this.#unanswered.delete(line.id);
        return this.#answer({ type: "result", id: line.id, ...result });
      }
      case "abort":
        return this.#unanswered.get(line.id)?.onAbort?.();
      case "abort_message":
        return this.#unanswered.get(line.id)?.onAbort?.(line.seq);
      case "turn":
        return this.#unanswered.get(line.id)?.onTurn?.();
      case "probe":
        return this.send({ type: "probe", value: await application.probe(line.sql) });
      case "credentials":
        return this.send({ type: "credentials", url: await application.poolUrl() });
      case "log":
        return application.log(line.level, line.message, line.fields);
      case undefined:
        return application.log("warn", "ignoring a line of the relay that is not JSON");
    }
  }

  #writeTurnOf(batch: Batch): NonNullable<Batch["writeTurn"]> {
    const take = (): Promise<void> => {
      this.send({ type: "turn", id: batch.id });
      return new Promise((resolve) => (batch.onTurn = resolve));
    };
    return { take, end: () => this.send({ type: "turn_ended", id: batch.id }) };
  }

  send(line: object): void {
    this.#child.stdin.write(`${JSON.stringify(line)}\n`);
  }

  /** The results of one tick share a write. */
  #answer(line: object): void {
    const { stdin } = this.#child;
    if (!stdin.writableCorked) {
      stdin.cork();
      process.nextTick(() => stdin.uncork());
    }
    this.send(line);
  }

  /** Has the relay look for a message that is about to commit. */
  readonly hint = (): void => {
    if (performance.now() - this.#hintedAt < 1 || this.#child.stdin.writableNeedDrain) return;
    this.#hintedAt = performance.now();
    this.send({ type: "sent" });
  };

  /** Waits for a relay that ends by itself, unless it cannot reach the database. */
  async finish(): Promise<void> {
    const timer = setTimeout(() => {
      this.#error = new SendoffError("relay", `the relay did not finish within ${FINISH_MS / 1000} s; see its log`);
      this.#child.kill("SIGKILL");
    }, FINISH_MS);
    const error = await this.ended;
    clearTimeout(timer);
    if (error) throw error;
  }

  /** Gives running deliveries this long to be answered. */
  async stop(timeoutMs: number): Promise<void> {
    this.send({ type: "stop" });
    // The process may exit before the next tick.
    this.#child.stdin.uncork();
    const timers = [
      setTimeout(() => this.#child.stdin.end(), timeoutMs),
      setTimeout(() => this.#child.kill("SIGKILL"), timeoutMs + EXIT_MS),
    ];
    await this.ended;
    timers.forEach(clearTimeout);
  }
}

function batchOf(line: Line & { type: "deliver" }): Batch {
  const { messages, consumer, exclusive: isExclusive = false } = line;
  const batch: Batch = { id: line.id, consumer, isExclusive, giveUp: messages[0]?.give_up, deliveries: [], attempts: [], claims: [] };
  for (const { id, source, topic, key, headers, body, seq, claim, attempt, last_attempt: isLastAttempt, sent_at_us: sentAtUs } of messages) {
    batch.attempts.push({ attempt, isLastAttempt, sentAt: toDate(sentAtUs)! });
    batch.deliveries.push(withJson({ id, source, topic, key, headers, body: Buffer.from(body, "base64") }));
    batch.claims.push([seq, claim]);
  }
  return batch;
}

/** `node:readline` also splits at U+2028 and U+2029. The incomplete last line of a killed relay is dropped. */
function readLines(stream: Readable, onLine: (text: string) => void): void {
  let rest = "";
  stream.setEncoding("utf8").on("data", (chunk: string) => {
    const lines = chunk.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop()!;
    for (const line of lines) onLine(line);
  });
}

function parse(text: string): Line | undefined {
  try {
    return JSON.parse(text) as Line;
  } catch {
    return undefined;
  }
}
