// Writes to the application's logger, whichever order of arguments it takes.

import { inspect } from "node:util";
import { invalid } from "./errors.js";

const LEVELS = ["debug", "info", "warn", "error"] as const;
export type Level = (typeof LEVELS)[number];

/** `console`, a logger of pino, winston or NestJS, or an object whose `debug`, `info`, `warn` and `error` take a message and its fields. */
export type Logger =
  | Record<Level, (message: string, fields: Fields) => unknown>
  | (Record<Level, unknown> & { bindings(): unknown })
  | NestLogger;

type NestLogger = Record<"debug" | "log" | "warn" | "error", (message: string, stack?: string) => unknown>;

/** An exception is in the field `err`. */
export type Fields = Record<string, unknown>;

/** Never throws. */
export type Log = (level: Level, message: string, fields?: Fields) => void;

/** For an application without a logger. */
export const print: Log = (_, message, fields = {}) => {
  if ("err" in fields) console.error(`sendoff: ${literal(message)}:`, fields["err"]);
  else console.error(`sendoff: ${message}`);
};

export function logTo(logger: Logger): Log {
  const methods = Object(logger) as Record<string, () => unknown>;
  const isNest = !methods["info"] && Boolean(methods["log"]);
  const methodFor = (level: Level): (() => unknown) => methods[isNest && level === "info" ? "log" : level]!;
  if (LEVELS.some((level) => typeof methodFor(level) !== "function")) throw invalid(`the logger needs the methods ${LEVELS.join(", ")}`);

  return async (level, message, fields = {}) => {
    // These two print every level, and the worker has already logged this failure.
    if ((logger === console || isNest) && level === "debug" && fields["event"] === "publish_failed") return;
    try {
      await Reflect.apply(methodFor(level), logger, isNest ? nestArguments(message, fields) : argumentsFor(logger, message, fields));
    } catch {
      print(level, message, fields);
    }
  };
}

function argumentsFor(logger: object, message: string, fields: Fields): unknown[] {
  // pino
  if ("bindings" in logger) return [fields, message];
  if (!("transports" in logger)) return [logger === console ? literal(message) : message, fields];
  // winston would write an error as {}.
  const { err, ...others } = fields;
  return [{ ...others, message, ...(err instanceof Error ? { stack: err.stack } : { err }) }];
}

/** NestJS takes a stack after an error's message. Its older versions would print the fields as another message. */
function nestArguments(message: string, { err, ...others }: Fields): string[] {
  const text = Object.keys(others).length > 0 ? `${message} ${JSON.stringify(others)}` : message;
  return err === undefined ? [text] : [text, inspect(err)];
}

/** The console's first argument is a format string. */
function literal(message: string): string {
  return message.replaceAll("%", "%%");
}
