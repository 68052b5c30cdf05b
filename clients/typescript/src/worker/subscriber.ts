// A subscriber's options, and the topics that it takes.

import type { Delivery } from "../delivery.js";
import { invalid } from "../errors.js";
import { checkName, checkOptions } from "../validate.js";

export interface SubscribeOptions {
  /** Quarantine a message after this many failures. Default: retry without limit. */
  attemptsMax?: number | undefined;
  /** Roll back and fail an attempt that takes longer. Default one minute. */
  timeoutMs?: number | undefined;
  /** Lets this many messages of a backlog share a transaction. If one fails, all run again, alone. Default 1. */
  batchMax?: number | undefined;
}

export interface HandlerContext {
  /** Aborted when the attempt is abandoned, at its timeout or a stop. */
  readonly signal: AbortSignal;
}

export interface Subscriber {
  name: string;
  topics: string[];
  work: (tx: object, delivery: Delivery, context: HandlerContext) => unknown;
  attemptsMax: number | undefined;
  timeoutMs: number;
  batchMax: number;
}

export function subscriber(name: string, topics: unknown, work: Subscriber["work"], options: SubscribeOptions): Subscriber {
  if (typeof name !== "string" || !/^[\w-]{1,64}$/.test(name)) {
    throw invalid("a subscriber's name must be 1 to 64 ASCII letters, digits, hyphens and underscores");
  }
  checkOptions("the subscriber's options", options, ["attemptsMax", "timeoutMs", "batchMax"]);
  const { attemptsMax, timeoutMs = 60_000, batchMax = 1 } = options;
  const patterns = [topics].flat().map((pattern) => checkName("a topic pattern", pattern));
  if (patterns.length === 0) throw invalid("a subscriber needs a topic");
  for (const pattern of patterns) {
    if (pattern.split(".").slice(0, -1).includes(">")) throw invalid(`> must come last in ${JSON.stringify(pattern)}`);
  }
  return {
    name,
    topics: patterns,
    work,
    attemptsMax: attemptsMax === undefined ? undefined : checkCount("attemptsMax", attemptsMax, 2 ** 31 - 1),
    timeoutMs: checkCount("timeoutMs", timeoutMs, 1_800_000),
    batchMax: checkCount("batchMax", batchMax, 100),
  };
}

export function checkCount(what: string, value: number, max: number, min = 1): number {
  if (!Number.isInteger(value) || value < min || value > max) throw invalid(`${what} must be a whole number from ${min} to ${max}`);
  return value;
}

export function takes({ topics }: Subscriber, topic: string): boolean {
  const tokens = topic.split(".");
  return topics.some((pattern) => {
    const wanted = pattern.split(".");
    const fits = wanted.at(-1) === ">" ? tokens.length >= wanted.length : tokens.length === wanted.length;
    return fits && wanted.every((token, index) => token === "*" || token === ">" || token === tokens[index]);
  });
}
