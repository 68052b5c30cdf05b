// Writes to the application's logger, whichever order of arguments it takes.

import { invalid } from "./errors.js";

const LEVELS = ["debug", "info", "warn", "error"] as const;
export type Level = (typeof LEVELS)[number];

/** `console`, a logger of pino or winston, or any object whose methods take a message and its fields. */
export type Logger =
  | Record<Level, (message: string, fields: Fields) => unknown>
  | (Record<Level, unknown> & { bindings(): unknown });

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
  if (LEVELS.some((level) => typeof Object(logger)[level] !== "function")) throw invalid(`the logger needs the methods ${LEVELS.join(", ")}`);
  return async (level, message, fields = {}) => {
    // The console prints every level, and the worker has already logged this failure.
    if (logger === console && level === "debug" && fields["event"] === "publish_failed") return;
    try {
      await Reflect.apply(logger[level] as () => unknown, logger, argumentsFor(logger, message, fields));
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

/** The console's first argument is a format string. */
function literal(message: string): string {
  return message.replaceAll("%", "%%");
}
