// Turns whatever a handler throws into the error and stack that operators see.

import { Reject } from "../errors.js";
import type { Result } from "./relay.js";

const CAUSES_MAX = 3;

export function describe(thrown: unknown): Pick<Result, "error" | "stack"> {
  try {
    const frames = String(Object(thrown).stack).split("\n").filter((line) => /^\s+at /.test(line));
    return { error: clean(summary(thrown, CAUSES_MAX)), stack: clean(frames.map((line) => line.trim()).join("\n")) };
  } catch {
    // A getter has thrown.
    return { error: "the handler threw a value that cannot be read" };
  }
}

/** Drivers put a statement's values on later lines of the message, so only the first is used. */
function summary(thrown: unknown, causesMax: number): string {
  const { message, cause, errors } = Object(thrown) as Record<string, unknown>;
  const text = typeof thrown === "string" ? thrown : message;
  if (typeof text !== "string") return `a value of type ${thrown === null ? "null" : typeof thrown} was thrown`;
  const own = [thrown instanceof Error && thrown.name, text.trimStart().split("\n", 1)[0]].filter(Boolean).join(": ");
  const inner: unknown = cause ?? (Array.isArray(errors) ? errors[0] : undefined);
  // The cause of a rejection may quote the body, as JSON.parse does.
  const hasCause = inner instanceof Error && causesMax > 0 && !(thrown instanceof Reject);
  return hasCause ? `${own}; caused by ${summary(inner, causesMax - 1)}` : own;
}

/** A lone surrogate is not valid in the protocol. */
function clean(text: string): string {
  return Buffer.from(text.slice(0, 1024)).toString();
}
