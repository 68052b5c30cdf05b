// One `sendoff worker` process, and the protocol of docs/reference/worker-protocol.md.

import { AsyncResource } from "node:async_hooks";
import { type ChildProcessByStdio, spawn } from "node:child_process";
import type { Readable, Writable } from "node:stream";
import type { Claim } from "../claim.js";
import { type Delivery, withJson } from "../delivery.js";
import { SendoffError } from "../errors.js";
import type { GiveUp } from "./context.js";

export interface Program {
  binary: string;
  env: NodeJS.ProcessEnv;
}

export interface Result {
  outcome: "applied" | "failed" | "rejected" | "unavailable" | "disconnected" | "postponed" | "throttled";
  after_ms?: number;
  error?: string;
  detail?: string;
  stack?: string;
}

export interface Batch {
  id: number;
  consumer: string;
  giveUp: GiveUp | undefined;
  deliveries: Delivery[];
  attempts: { attempt: number; isLastAttempt: boolean }[];
  /** The binary of 0.1.3 sends none. */
  claims: Claim[];
}

export type Deliver = (subscriber: string, batch: Batch) => Promise<Result>;

type Delivered = Omit<Delivery, "body" | "json"> & {
  body: string;
  seq?: number;
  claim?: number;
  attempt?: number;
  last_attempt?: boolean;
  give_up?: GiveUp;
};

type Line =
  | { type: "ready" }
  | { type: "error"; error: string }
  | { type: "deliver"; id: number; subscriber: string; consumer?: string; messages: Delivered[] };

const FINISH_MS = 30_000;
const EXIT_MS = 15_000;

export class Relay {
  /** Rejects if the process ends first. */
  readonly ready: Promise<void>;
  /** Resolves once the process has ended, with an error unless it ended normally. */
  readonly ended: Promise<SendoffError | undefined>;
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  #error: string | undefined;
  #hintedAt = 0;

  constructor({ binary, env }: Program, options: string[], deliver?: Deliver) {
    // Detached, so that Ctrl-C or a kill of the process group leaves it time to release its claims.
    const child = spawn(binary, ["worker", ...options], { env, detached: true, stdio: ["pipe", "pipe", "inherit"] });
    this.#child = child;
    // `ended` reports a broken pipe.
    child.stdin.on("error", () => {});
    child.on("error", (error) => (this.#error ??= error.message));
    this.ended = new Promise((resolve) => {
      child.on("close", (code, signal) => {
        resolve(code === 0 ? undefined : new SendoffError("relay", this.#error ?? `the relay ended with ${signal ?? `code ${code}`}`));
      });
    });
    this.ready = new Promise((resolve, reject) => {
      void this.ended.then((error) => reject(error ?? new SendoffError("relay", "the relay was stopped before it was ready")));
      readLines(child.stdout, (text) => {
        const line = parse(text);
        if (line?.type === "error") this.#error = line.error;
        if (line?.type === "ready") resolve();
        if (line?.type === "deliver") {
          // Otherwise a handler's `enterWith` would last into later deliveries.
          const handled = new AsyncResource("sendoff").runInAsyncScope(() => deliver?.(line.subscriber, batchOf(line)));
          void handled?.then((result) => this.#answer({ type: "result", id: line.id, ...result }));
        }
      });
    });
    this.ready.catch(() => {});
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
      this.#error = `the relay did not finish within ${FINISH_MS / 1000} s; see its log`;
      this.#child.kill("SIGKILL");
    }, FINISH_MS);
    const error = await this.ended;
    clearTimeout(timer);
    if (error) throw error;
  }

  /** Gives running deliveries this long to be answered. */
  async stop(timeoutMs: number): Promise<void> {
    this.send({ type: "stop" });
    const timers = [
      setTimeout(() => this.#child.stdin.end(), timeoutMs),
      setTimeout(() => this.#child.kill("SIGKILL"), timeoutMs + EXIT_MS),
    ];
    await this.ended;
    timers.forEach(clearTimeout);
  }
}

function batchOf(line: Line & { type: "deliver" }): Batch {
  const { messages, consumer = line.subscriber } = line;
  const batch: Batch = { id: line.id, consumer, giveUp: messages[0]?.give_up, deliveries: [], attempts: [], claims: [] };
  for (const { id, source, topic, key, headers, body, seq, claim, attempt = 1, last_attempt: isLastAttempt = false } of messages) {
    batch.attempts.push({ attempt, isLastAttempt });
    batch.deliveries.push(withJson({ id, source, topic, key, headers, body: Buffer.from(body, "base64") }));
    if (seq !== undefined && claim !== undefined) batch.claims.push([seq, claim]);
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
    console.error("sendoff: ignoring a line of the relay that is not JSON");
    return undefined;
  }
}
