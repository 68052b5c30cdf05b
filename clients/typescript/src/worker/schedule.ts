// Schedules and their ticks. The binary decides when a tick is due, and checks the values.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { type Delivery, withJson } from "../delivery.js";
import { invalid, SendoffError } from "../errors.js";
import { checkOptions } from "../validate.js";
import { notStarted, type Program } from "./binary.js";

export type Schedule =
  | {
      /** Such as `0 3 * * MON-FRI`. */
      cron: string;
      /** Such as `Europe/Oslo`. Default: UTC. */
      zone?: string | undefined;
      everyMs?: undefined;
    }
  | {
      /** Ticks fall on its multiples since 1970. At least 1000. */
      everyMs: number;
      cron?: undefined;
      zone?: undefined;
    };

/**
 * The message of a schedule.
 *
 * A schedule's `work` and `onGiveUp` get a `Tick`, but `around` and `onError` get the plain message.
 */
export interface Tick extends Delivery {
  /** When it was due. */
  readonly at: Date;
  /** The previous tick's `at`. After an outage, that can be several periods ago. */
  readonly since: Date;
}

export interface TickTimes {
  at: Date;
  /** Default: the schedule's previous time. */
  since?: Date | undefined;
}

const PRINT_MS = 30_000;

/** Returns the schedule as the protocol has it. */
export function scheduleFields(schedule: Schedule): object {
  checkOptions("the schedule", schedule, ["cron", "zone", "everyMs"]);
  return { cron: schedule.cron, zone: schedule.zone, every_ms: schedule.everyMs };
}

/** Makes a handler of messages from a handler of ticks. */
export function onTicks<Db, Context>(work: (db: Db, tick: Tick, context: Context) => unknown) {
  return (db: Db, message: Delivery, context: Context): unknown => {
    const { at, since } = message.json<{ at: string; since: string }>();
    return work(db, withJson({ ...message, at: new Date(at), since: new Date(since) }), context);
  };
}

/** Has the binary make a tick's message, without a database. */
export async function makeTick({ binary, env }: Program, name: string, schedule: object, { at, since }: TickTimes): Promise<Delivery> {
  // JSON would turn an invalid date into null.
  if (![at, since ?? at].every((date) => Number.isFinite(date?.getTime?.()))) throw invalid("at and since must be valid Dates");
  const words = ["worker", "--print-tick", JSON.stringify({ name, schedule, at, since })];
  const { stdout } = await promisify(execFile)(binary, words, { env, timeout: PRINT_MS }).catch((cause: { stdout?: string }) => {
    if (cause.stdout?.startsWith("{")) throw invalid((JSON.parse(cause.stdout) as { error: string }).error);
    throw notStarted(binary, cause) ?? new SendoffError("binary", `the program ${JSON.stringify(binary)} did not print a tick`, { cause });
  });
  const { id, source, topic, key, headers, body } = JSON.parse(stdout) as Omit<Delivery, "body"> & { body: string };
  return withJson({ id, source, topic, key, headers, body: Buffer.from(body, "base64") });
}
