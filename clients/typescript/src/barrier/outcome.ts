// Checks a member's outcome, and makes a failure fit, by the rules of the Rust crates.

import { inspect } from "node:util";
import type { Dialect } from "../drivers/driver.js";
import { checkSize, toJson } from "../validate.js";

export const JSON_DEPTH_MAX = 64;
const BYTES_MAX = 8192;

interface Outcome {
  ok: boolean;
  error: string | undefined;
  result: unknown;
}

export function toOutcome(dialect: Dialect, ok: boolean | undefined, error: unknown, result: unknown): Outcome {
  const text = toText(error);
  if (!(ok ?? text === undefined)) return fit(dialect, { ok: false, error: text, result });
  const outcome = { ok: true, error: text, result };
  checkSize("the outcome", size(outcome), BYTES_MAX);
  return outcome;
}

/** Never throws, because a failure has to resolve its member. */
function fit(dialect: Dialect, failure: Outcome): Outcome {
  if (!hasRoomForResult(dialect, failure)) {
    const error = failure.error === undefined ? "(result omitted)" : `${failure.error} (result omitted)`;
    return fit(dialect, { ok: false, error, result: undefined });
  }
  if (failure.error === undefined || size(failure) <= BYTES_MAX) return failure;
  let room = BYTES_MAX - size({ ...failure, error: "..." });
  let kept = "";
  for (const character of failure.error) {
    // Without the quotes.
    room -= Buffer.byteLength(JSON.stringify(character)) - 2;
    if (room < 0) break;
    kept += character;
  }
  return { ...failure, error: `${kept}...` };
}

function hasRoomForResult(dialect: Dialect, { error, result }: Outcome): boolean {
  try {
    const shortest = encode({ ok: false, error: error === undefined ? undefined : "...", result });
    const hasNul = shortest.replaceAll("\\\\", "").includes("\\u0000");
    return Buffer.byteLength(shortest) <= BYTES_MAX && !(hasNul && dialect === "postgres");
  } catch {
    return false;
  }
}

function toText(error: unknown): string | undefined {
  if (error === undefined || error === null) return undefined;
  let text: string;
  try {
    text = typeof error === "string" ? error : toJson("the error", error);
  } catch {
    text = error instanceof Error ? String(error) : inspect(error);
  }
  return text.toWellFormed().replaceAll("\0", "\ufffd");
}

function encode(outcome: Outcome): string {
  return toJson("the result", outcome, JSON_DEPTH_MAX + 1);
}

function size(outcome: Outcome): number {
  return Buffer.byteLength(encode(outcome));
}
