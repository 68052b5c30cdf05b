// A subscriber's options, and the topics that it takes.

import { checkWork } from "../apply.js";
import type { Delivery } from "../delivery.js";
import { type Driver, type Isolation, ISOLATIONS } from "../drivers/driver.js";
import { invalid } from "../errors.js";
import type { Log } from "../log.js";
import { matches } from "../topics.js";
import { checkPattern, checkOptions } from "../validate.js";
import type { Around, AroundTransaction, AttemptContext, GiveUpContext } from "./context.js";
import { checkLimit, type Limit, limitFields } from "./limit.js";
import { onTicks, type Tick } from "./schedule.js";

export interface SubscribeOptions<Tx = unknown, M = Delivery> {
  /** The URL of a broker to receive from, instead of the outbox. A test's `drain` ignores it. */
  broker?: string | undefined;
  /** Quarantine a message after this many failures. Default: retry without limit. */
  attemptsMax?: number | undefined;
  /** The wait after the first failure, which then doubles. Default: the relay's setting, or 5 s without a transaction. */
  backoffFirstMs?: number | undefined;
  /** The longest wait. Default: the relay's setting, or an hour without a transaction. */
  backoffMaxMs?: number | undefined;
  /** Fail an attempt that takes longer. Default one minute; at most 30 minutes, or a day without a transaction. */
  timeoutMs?: number | undefined;
  /** How many of its handlers run at once in this worker. Default: the worker's limit, or 10 without a transaction. */
  concurrency?: number | undefined;
  /** A limit that all replicas share, as do all subscribers that name it. */
  limit?: Limit | undefined;
  /** A header whose values take turns. Messages without it form one group. A schedule cannot have it. */
  groupBy?: string | undefined;
  /** With `groupBy`, a limit that applies to each value of the header. */
  groupLimit?: Limit | undefined;
  /** Lets this many messages of a backlog share a transaction. If one fails, all run again, alone. Default 1. */
  batchMax?: number | undefined;
  /** The level of its transactions, including that of `onGiveUp`. Default: the pool's. SQLite is always serializable. */
  isolation?: Isolation | undefined;
  /** Skips a waiting message if the next one of its key has the same topic. The handler should read the current state. */
  latest?: boolean | undefined;
  /** With `latest`, holds an idle key for this long after its first message. Later messages do not extend the wait. */
  waitMs?: number | undefined;
  /** Lets a key go on after one of its messages is quarantined. */
  continueAfterGiveUp?: boolean | undefined;
  /** Discards a message once it has been quarantined for this long, which frees its key. At least 1000. Default: never. */
  discardAfterMs?: number | undefined;
  /** Runs in a transaction of its own, once each time that a message is quarantined. */
  onGiveUp?: ((tx: Tx, message: M, context: GiveUpContext) => unknown) | undefined;
}

export interface ScheduleOptions<Tx = unknown> extends SubscribeOptions<Tx, Tick> {
  /** After an outage, each tick covers at most this long, but at least one scheduled interval. At least 1000. Default: no limit. */
  periodMaxMs?: number | undefined;
}

export type Options = SubscribeOptions<never, never> & Pick<ScheduleOptions, "periodMaxMs"> & { transaction?: boolean | undefined };

export interface Subscriber {
  name: string;
  topics: string[];
  /** Instead of topics, as the protocol has it. */
  schedule?: object;
  work: (db: object, delivery: Delivery, context: AttemptContext) => unknown;
  around: Around | undefined;
  aroundTransaction: AroundTransaction | undefined;
  log: Log;
  isolation: Isolation | undefined;
  transaction: boolean;
  timeoutMs: number;
  options: Options;
}

export const TRANSACTION_MS_MAX = 1_800_000;
const TIMEOUT_MS = 60_000;
const DAY_MS = 86_400_000;
/** The binary checks their values. */
const RELAY_OPTIONS = ["latest", "waitMs", "continueAfterGiveUp", "periodMaxMs", "broker", "discardAfterMs", "limit", "groupBy", "groupLimit"];

export function subscriber(driver: Driver, given: Omit<Subscriber, "isolation" | "transaction" | "timeoutMs">): Subscriber {
  const { name, topics, schedule, work, options } = given;
  if (typeof name !== "string" || !/^[\w-]{1,64}$/.test(name)) {
    throw invalid(`a ${schedule ? "schedule" : "subscriber"}'s name must be 1 to 64 ASCII letters, digits, hyphens and underscores, not ${JSON.stringify(name)}`);
  }
  if (topics.length === 0 && !schedule) throw invalid("a subscriber needs a topic");
  for (const pattern of topics) checkPattern(pattern);
  checkSubscribeOptions(options);
  const { transaction = true, timeoutMs = TIMEOUT_MS, onGiveUp } = options;
  checkWork({ sync: driver.sync && transaction }, work);
  if (onGiveUp) checkWork(driver, onGiveUp);
  const isolation = driver.dialect === "sqlite" ? undefined : options.isolation;
  if (isolation && driver.ignoresIsolation) throw invalid(`subscriber ${name} sets isolation, so the adapter's transaction must take it as its second parameter`);

  let { batchMax } = options;
  if (given.aroundTransaction && Number(batchMax) > 1) {
    given.log("warn", `the batchMax of ${name} is ignored, because aroundTransaction needs a transaction for each message`);
    batchMax = 1;
  }
  return { ...given, work: schedule ? onTicks(work) : work, options: { ...options, batchMax }, isolation, transaction, timeoutMs };
}

function checkSubscribeOptions(options: Options): void {
  const limits = { attemptsMax: 2 ** 31 - 1, timeoutMs: DAY_MS, batchMax: 100, concurrency: 1000, backoffFirstMs: DAY_MS, backoffMaxMs: DAY_MS };
  checkOptions("the subscriber's options", options, [...Object.keys(limits), "transaction", "isolation", "onGiveUp", ...RELAY_OPTIONS]);
  const { transaction = true, batchMax = 1, backoffFirstMs = 1, backoffMaxMs = DAY_MS, isolation, onGiveUp } = options;
  if (typeof transaction !== "boolean") throw invalid("transaction must be true or false");
  if (transaction) limits.timeoutMs = TRANSACTION_MS_MAX;
  for (const name of Object.keys(limits) as (keyof typeof limits)[]) {
    if (options[name] !== undefined) checkCount(name, options[name], limits[name]);
  }
  if (isolation !== undefined && !ISOLATIONS.includes(isolation)) throw invalid(`isolation must be one of ${ISOLATIONS.join(", ")}`);
  // JSON would turn NaN into null, which means no limit.
  for (const name of ["periodMaxMs", "discardAfterMs"] as const) {
    if (!Number.isInteger(options[name] ?? 0)) throw invalid(`${name} must be a whole number`);
  }
  if (batchMax > 1 && !transaction) throw invalid("batchMax needs a transaction");
  if (backoffFirstMs > backoffMaxMs) throw invalid("backoffFirstMs must not exceed backoffMaxMs");
  if (onGiveUp !== undefined && typeof onGiveUp !== "function") throw invalid("onGiveUp must be a function");

  checkLimit("limit", options.limit);
  checkLimit("groupLimit", options.groupLimit);
  if (options.groupBy !== undefined && typeof options.groupBy !== "string") throw invalid("groupBy must be the name of a header");
}

/** Its entry in the line `start`. */
export function registration({ name, topics, schedule, transaction, timeoutMs, options }: Subscriber): object {
  return {
    name,
    topics,
    transaction,
    timeout_ms: timeoutMs,
    concurrency: options.concurrency,
    batch_max: options.batchMax,
    attempts_max: options.attemptsMax,
    backoff_first_ms: options.backoffFirstMs,
    backoff_max_ms: options.backoffMaxMs,
    give_up: Boolean(options.onGiveUp),
    schedule,
    latest: options.latest || undefined,
    wait_ms: options.waitMs,
    continue_after_give_up: options.continueAfterGiveUp || undefined,
    period_max_ms: options.periodMaxMs,
    broker: options.broker,
    discard_after_ms: options.discardAfterMs,
    limit: limitFields(options.limit),
    group_by: options.groupBy,
    group_limit: limitFields(options.groupLimit),
  };
}

/** The same subscriber, with `onGiveUp` as its handler. */
export function givingUp(one: Subscriber): Subscriber {
  const work = one.options.onGiveUp as Subscriber["work"];
  return { ...one, work: one.schedule ? onTicks(work) : work, transaction: true, timeoutMs: TIMEOUT_MS };
}

/** The same subscriber, which announces each call of its handler. */
export function counting(counted: Subscriber, onCall: () => void): Subscriber {
  return {
    ...counted,
    work(db, message, context) {
      onCall();
      return counted.work(db, message, context);
    },
  };
}

export function checkCount(what: string, value: number, max: number, min = 1): number {
  if (!Number.isInteger(value) || value < min || value > max) throw invalid(`${what} must be a whole number from ${min} to ${max}`);
  return value;
}

export function takes({ topics }: Subscriber, topic: string): boolean {
  return topics.some((pattern) => matches(pattern, topic));
}
