// Turns whatever a handler throws into the error, detail and stack that operators see.

import { stripVTControlCharacters, types } from "node:util";
import { Reject } from "../errors.js";
import { detail } from "./detail.js";
import type { Result } from "./relay.js";

const CAUSES_MAX = 3;
const ISSUES_MAX = 3;
const ERROR_MAX = 1024;
/** The relay chooses the frames to keep. */
const STACK_MAX = 16384;
/** The runtime's messages that quote their input: those of JSON.parse, BigInt and fetch. */
const QUOTING: [RegExp, string][] = [
  [/^(Unexpected token '.*|".*") is not valid JSON$/s, "the text is not valid JSON"],
  [/^Cannot convert .* to a BigInt$/s, "Cannot convert ... to a BigInt"],
  [/^(Failed to parse URL from|Request cannot be constructed from a URL that includes credentials:) .*/s, "$1 ..."],
];
/** Databases quote both names and values. This matches up to the first quote that is not known to begin a name. */
const BEFORE_VALUES = /^(\b(relation|table|column|constraint|field|schema|parameter) ["'][^"'\n]*["']|n't|[^"'\n])*/i;
/** Knex adds the statement to any error, also to that of a lost connection. */
const STATEMENT = /^\s*((insert|replace)( \w+)* into|update \S+ set|delete from|select (?=.*\bfrom\b)|with \S+ as).* - /is;
/** The call, its file and numbered lines of source. */
const PRISMA_CALL = /^\s*Invalid `.*` invocation(:| in\n.*)\n+([→ ] +\d+.*\n)*/;

interface DatabaseError extends Partial<Record<"name" | "code" | "message" | "sqlMessage" | "sqlState" | "routine", string>> {
  /** Sequelize */
  original?: DatabaseError;
  /** Prisma */
  clientVersion?: string;
  meta?: { driverAdapterError?: DatabaseError };
  cause?: { originalMessage?: string };
}

/** `isFiltered` says that the relay will remove quoted values from `error`. A drain has no relay. */
export function describe(thrown: unknown, isFiltered = false): Pick<Result, "error" | "detail" | "stack"> {
  try {
    const error = summary(thrown, CAUSES_MAX, isFiltered);
    // The relay would not recognize a value that is cut short.
    return { error: isFiltered ? error : clean(error, ERROR_MAX), detail: detail(thrown), stack: clean(frames(thrown).join("\n"), STACK_MAX) };
  } catch {
    // A getter has thrown.
    return { error: "the handler threw a value that cannot be read", detail: detail(thrown) };
  }
}

/** The handler's line may be only in a cause's stack, as after `Promise.any` or a library's wrapper. */
function frames(thrown: unknown): string[] {
  const all = ownFrames(thrown);

  let cause = causeOf(thrown);
  for (let depth = 0; cause && depth < CAUSES_MAX; depth++) {
    const added = ownFrames(cause).filter((frame) => !all.includes(frame));
    if (added.length > 0) all.push("caused by", ...added);
    cause = causeOf(cause);
  }
  return all;
}

/** A message may quote the payload, and have lines that look like frames. */
function ownFrames(error: unknown): string[] {
  const { stack, message } = Object(error) as Error;
  const lines = String(stack).replace(message, "").split("\n");
  return lines.filter((line) => /^\s+at /.test(line)).map((line) => line.trim());
}

/** Returns the error's cause, or else the first error of a group. */
function causeOf(thrown: unknown): Error | undefined {
  const { cause, errors } = Object(thrown) as Record<string, unknown>;
  return [cause, Array.isArray(errors) ? errors[0] : undefined].find(isError);
}

/** `instanceof` misses an error of another realm, such as one that Node.js throws in a Jest test. */
function isError(value: unknown): value is Error {
  return value instanceof Error || types.isNativeError(value);
}

/** Drivers put a statement's values on later lines of the message, so only the first is used. */
function summary(thrown: unknown, causesMax: number, isFiltered: boolean): string {
  const { message } = Object(thrown) as Record<string, unknown>;
  const text = typeof thrown === "string" ? thrown : (databaseMessage(Object(thrown), isFiltered) ?? zodMessage(Object(thrown)) ?? runtimeMessage(Object(thrown)) ?? message);
  if (typeof text !== "string") return `a value of type ${thrown === null ? "null" : typeof thrown} was thrown`;
  const own = [isError(thrown) && thrown.name, text.trimStart().split("\n", 1)[0]].filter(Boolean).join(": ");
  const inner = causeOf(thrown);
  // The cause of a rejection may quote the body, as JSON.parse does.
  const hasCause = inner && causesMax > 0 && !(thrown instanceof Reject);
  return hasCause ? `${own}; caused by ${summary(inner, causesMax - 1, isFiltered)}` : own;
}

function runtimeMessage({ name, message }: Error): string | undefined {
  const rule = (name === "SyntaxError" || name === "TypeError") && QUOTING.find(([pattern]) => pattern.test(message));
  return rule ? message.replace(...rule) : undefined;
}

/** Zod's messages may quote values. So may the steps of a path that are not names. */
function zodMessage({ name, issues }: { name?: string; issues?: { code: string; path?: unknown[] }[] }): string | undefined {
  if (!String(name).endsWith("ZodError") || !Array.isArray(issues)) return undefined;
  const kinds = new Set(issues.map(({ code, path = [] }) => {
    const steps = path.map((step) => (/^[\p{L}_][\p{L}\d_]*$/u.test(String(step)) ? step : "*"));
    return steps.length > 0 ? `${code} at ${steps.join(".")}` : code;
  }));
  return [...kinds].slice(0, ISSUES_MAX).join(", ") + (kinds.size > ISSUES_MAX ? ", ..." : "");
}

/** Prisma puts the call and its arguments first, and the reason last. It has both names and values in backticks. */
function prismaReason({ name, message }: DatabaseError): string {
  const lines = stripVTControlCharacters(String(message)).replace(PRISMA_CALL, "").trim().split("\n");
  // Only a validation error lists the arguments. In others, later lines may have a row's values.
  const reason = lines.at(name === "PrismaClientValidationError" ? -1 : 0)!;
  return reason.replace(/((?:argument|fields?|constraint|column|table|model|mean):? \(?`[\w.]+`(?:, ?`\w+`)*)|`.*|(?<=value )-?\d\S*/gi, (_, name?: string) => name ?? "...");
}

/** Returns the message of a driver's or ORM's error without the statement, and undefined for other errors. */
function databaseMessage(error: DatabaseError, isFiltered: boolean): string | undefined {
  // Drizzle's message is the statement, and its cause is the driver's error.
  if (error.cause && /^Failed (query:|to run the query)/.test(error.message ?? "")) return "a query failed";
  const { code, message, sqlMessage, sqlState, routine, clientVersion } = error.original ?? error;
  const adapted = (error.meta?.driverAdapterError ?? error).cause?.originalMessage;
  const isFromServer = adapted || sqlState || routine || String(code).startsWith("SQLITE_");
  if (!isFromServer && !clientVersion && !STATEMENT.test(message ?? "")) return undefined;
  const reason = clientVersion ? prismaReason(error) : String(message);
  // Knex puts the statement and a dash first. A value at the end of PostgreSQL's message may have a dash too.
  const text = adapted ?? sqlMessage ?? reason.replace(/(: |\bvalue )"(.*"|.*)/s, "$1...").split(" - ").at(-1)!;
  // The relay reads one line, so it cannot tell where a value of several lines ends.
  const safe = isFiltered && !(adapted ?? sqlMessage ?? String(message)).includes("\n") ? text : BEFORE_VALUES.exec(text.trimStart())![0];
  return safe + (safe === text ? "" : "...") + (code ? ` (${code})` : "");
}

/** A lone surrogate is not valid in the protocol. */
function clean(text: string, lengthMax: number): string {
  return Buffer.from(text.slice(0, lengthMax)).toString();
}
