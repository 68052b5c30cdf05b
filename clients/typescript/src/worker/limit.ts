// Limits that all replicas share. The binary checks their values.

import { invalid } from "../errors.js";
import { checkOptions, checkUnicode } from "../validate.js";

/**
 * Limits handlers across all replicas, and across all subscribers that have a limit of this name. Give `rate`, `running` or both.
 * Waiting for a limit uses no attempt. `onGiveUp` is not limited, and a test's `drain` ignores limits.
 */
export interface Limit {
  /** 1 to 64 ASCII letters, digits, `-` and `_`. */
  name: string;
  /** How many handlers may start in each period. Starts are evenly spaced over it, and every attempt is a start. */
  rate?: number | undefined;
  /** The period of `rate`, up to a day. Default 1000. */
  perMs?: number | undefined;
  /** How many handlers may run at once. */
  running?: number | undefined;
}

export function checkLimit(option: string, limit: Limit | undefined): void {
  if (limit === undefined) return;

  checkOptions(option, limit, ["name", "rate", "perMs", "running"]);
  checkUnicode(`${option}.name`, limit.name);

  // JSON would turn NaN and Infinity into null, which means no limit.
  for (const field of ["rate", "perMs", "running"] as const) {
    if (limit[field] !== undefined && !Number.isSafeInteger(limit[field])) throw invalid(`${option}.${field} must be a whole number`);
  }
}

/** Returns the limit as the protocol has it. */
export function limitFields(limit: Limit | undefined): object | undefined {
  return limit && { name: limit.name, rate: limit.rate, per_ms: limit.perMs, running: limit.running };
}
