// Finds a `Reject` or `RetryAfter` in what a handler threw, even if another error wraps it.

import { Reject, RetryAfter } from "./errors.js";

type Verdict = Reject | RetryAfter;

const DEPTH_MAX = 16;
const ERRORS_MAX = 10_000;

/** The outermost one wins. A group has a verdict only if each member has one, and is retried if any member asks for that. */
export function verdictOf(thrown: unknown): Verdict | undefined {
  let visits = 0;
  function find(error: unknown, depth: number): Verdict | undefined {
    if (error instanceof Reject || error instanceof RetryAfter) return error;
    if (!error || depth === DEPTH_MAX || ++visits > ERRORS_MAX) return undefined;
    const verdicts = wrappedIn(Object(error)).map((inner) => find(inner, depth + 1));
    return verdicts.includes(undefined) ? undefined : (verdicts.find((one) => one instanceof RetryAfter) ?? verdicts[0]);
  }
  try {
    return find(thrown, 0);
  } catch {
    // A getter has thrown.
    return undefined;
  }
}

function wrappedIn({ name, error, suppressed, errors, cause }: Record<string, unknown>): unknown[] {
  if (name === "SuppressedError") return [error, suppressed];
  return Array.isArray(errors) && errors.length > 0 ? errors : [cause];
}

/** Returns why a message is given up after this error, if it is. */
export function giveUpReason(error: unknown, isLastAttempt: boolean): "permanent" | "attempts" | undefined {
  const verdict = verdictOf(error);
  if (verdict instanceof Reject) return "permanent";
  return isLastAttempt && !verdict ? "attempts" : undefined;
}
