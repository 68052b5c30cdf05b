// Turns whatever a handler throws into the error and stack that operators see.

import { Reject } from "../errors.js";
import type { Result } from "./relay.js";

const CAUSES_MAX = 3;
/** Databases quote both names and values. This matches up to the first quote that is not known to begin a name. */
const BEFORE_VALUES = /^(\b(relation|table|column|constraint|field|schema|parameter) ["'][^"'\n]*["']|n't|[^"'\n])*/i;
/** Knex adds the statement to any error, also to that of a lost connection. */
const STATEMENT = /^\s*((insert|replace)( \w+)* into|update \S+ set|delete from|select (?=.*\bfrom\b)|with \S+ as).* - /is;

interface DatabaseError extends Partial<Record<"code" | "message" | "sqlMessage" | "sqlState" | "routine", string>> {
  /** Sequelize */
  original?: DatabaseError;
  /** Prisma */
  clientVersion?: string;
  meta?: { driverAdapterError?: DatabaseError };
  cause?: { originalMessage?: string };
}

export function describe(thrown: unknown): Pick<Result, "error" | "stack"> {
  try {
    const { stack, message } = Object(thrown) as Error;
    const frames = String(stack).replace(message, "").split("\n").filter((line) => /^\s+at /.test(line));
    return { error: clean(summary(thrown, CAUSES_MAX)), stack: clean(frames.map((line) => line.trim()).join("\n")) };
  } catch {
    // A getter has thrown.
    return { error: "the handler threw a value that cannot be read" };
  }
}

/** Drivers put a statement's values on later lines of the message, so only the first is used. */
function summary(thrown: unknown, causesMax: number): string {
  const { message, cause, errors } = Object(thrown) as Record<string, unknown>;
  const text = typeof thrown === "string" ? thrown : (databaseMessage(Object(thrown)) ?? message);
  if (typeof text !== "string") return `a value of type ${thrown === null ? "null" : typeof thrown} was thrown`;
  const own = [thrown instanceof Error && thrown.name, text.trimStart().split("\n", 1)[0]].filter(Boolean).join(": ");
  const inner: unknown = cause ?? (Array.isArray(errors) ? errors[0] : undefined);
  // The cause of a rejection may quote the body, as JSON.parse does.
  const hasCause = inner instanceof Error && causesMax > 0 && !(thrown instanceof Reject);
  return hasCause ? `${own}; caused by ${summary(inner, causesMax - 1)}` : own;
}

/** Returns the message of a driver's or ORM's error without the statement and the values, and undefined for other errors. */
function databaseMessage(error: DatabaseError): string | undefined {
  // Drizzle's message is the statement, and its cause is the driver's error.
  if (error.cause && /^Failed (query:|to run the query)/.test(error.message ?? "")) return "a query failed";
  const { code, message, sqlMessage, sqlState, routine, clientVersion } = error.original ?? error;
  const adapted = (error.meta?.driverAdapterError ?? error).cause?.originalMessage;
  const isFromServer = adapted || sqlState || routine || String(code).startsWith("SQLITE_");
  if (!isFromServer && !clientVersion && !STATEMENT.test(message ?? "")) return undefined;
  // Knex puts the statement and a dash first. A value at the end of PostgreSQL's message may have a dash too.
  const text = adapted ?? sqlMessage ?? String(message).replace(/(: |\bvalue )".*/s, '$1"').split(" - ").at(-1)!;
  const safe = BEFORE_VALUES.exec(text.trimStart())![0];
  const rest = safe === text ? "" : `...${/ for (key|column) [\w.'`]+(?=( at row \d+)?$)/.exec(text)?.[0] ?? ""}`;
  return safe + rest + (code ? ` (${code})` : "");
}

/** A lone surrogate is not valid in the protocol. */
function clean(text: string): string {
  return Buffer.from(text.slice(0, 1024)).toString();
}
