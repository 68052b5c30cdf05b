// Checks of arguments. They also check types, because JavaScript callers have no compiler.

import { types } from "node:util";
import { invalid, InvalidInput } from "./errors.js";

/** Text, or an integer that stands for its decimal digits. */
export type Identifier = string | number | bigint;

export const NAME_BYTES_MAX = 255;

export function checkSize(what: string, bytes: number, bytesMax: number): void {
  if (bytes > bytesMax) throw new InvalidInput("too_large", `${what} has ${bytes} bytes, the limit is ${bytesMax}`);
}

/** Encoding an unpaired surrogate would replace it, so that different strings became equal. */
export function checkUnicode(what: string, value: unknown): string {
  if (typeof value !== "string") throw invalid(`${what} must be a string`);
  if (!value.isWellFormed()) throw invalid(`${what} has an unpaired surrogate`);
  return value;
}

export function checkText(what: string, value: unknown, bytesMax: number): string {
  const text = checkUnicode(what, value);
  if (text.includes("\0")) throw invalid(`${what} has a NUL`);
  checkSize(what, Buffer.byteLength(text), bytesMax);
  return text;
}

export function checkNonEmpty(what: string, value: unknown, bytesMax: number): string {
  if (value === "") throw invalid(`${what} is empty`);
  return checkText(what, value, bytesMax);
}

export function checkName(what: string, value: unknown): string {
  if (/\p{Cc}/u.test(checkUnicode(what, value))) throw invalid(`${what} has a control character`);
  return checkNonEmpty(what, value, NAME_BYTES_MAX);
}

export function checkTopic(what: string, value: unknown): string {
  const topic = checkName(what, value);
  if (topic.startsWith("$sendoff.")) throw invalid("topics that begin with $sendoff. are reserved");
  return topic;
}

export function checkFlag(what: string, value: unknown = false): boolean {
  if (typeof value !== "boolean") throw invalid(`${what} must be true or false`);
  return value;
}

export function integerAsText(value: unknown): unknown {
  return typeof value === "bigint" || Number.isSafeInteger(value) ? String(value) : value;
}

/** A misspelt option would otherwise be dropped silently. */
export function checkOptions(what: string, options: unknown, known: readonly string[]): void {
  if (typeof options !== "object" || options === null) throw invalid(`${what} must be an object`);
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown !== undefined) {
    throw invalid(`unknown property ${JSON.stringify(unknown)} in ${what}; expected ${known.join(", ")}`);
  }
}

/** Like `JSON.stringify`, but refuses what that would turn into `null` or `{}`. */
export function toJson(what: string, value: unknown, depthMax = Infinity): string {
  const depths = new WeakMap<object, number>();
  function check(this: object, name: string, item: unknown): unknown {
    checkUnicode(what, name);
    if (typeof item === "string") checkUnicode(what, item);
    if (typeof item === "number" && !Number.isFinite(item)) throw invalid(`${what} has a number that is not finite`);
    if (typeof item === "bigint") throw invalid(`${what} has a bigint; convert it to a string or number`);
    if (item === null && types.isDate(Reflect.get(this, name))) throw invalid(`${what} has an invalid Date`);
    if (Array.isArray(this) && ["undefined", "function", "symbol"].includes(typeof item)) {
      throw invalid(`${what} has an array with an element of type ${typeof item}`);
    }
    if (typeof item === "object" && item !== null) {
      const type = Object.prototype.toString.call(item).slice("[object ".length, -1);
      const isOpaque = type !== "Object" && type !== "Array" && Object.keys(item).length === 0;
      if (isOpaque || item instanceof Error || item instanceof Promise || type === "Error") {
        throw invalid(`${what} has an object of type ${type}, which JSON cannot represent`);
      }
      const depth = (depths.get(this) ?? 0) + 1;
      if (depth > depthMax) throw invalid(`${what} is nested more than ${depthMax} levels deep`);
      depths.set(item, depth);
    }
    return item;
  }

  let json: string | undefined;
  try {
    json = JSON.stringify(value, check);
  } catch (error) {
    // The built-in error quotes property names, which are part of the payload.
    if (!(error instanceof TypeError || error instanceof RangeError)) throw error;
  }
  if (json === undefined) throw invalid(`${what} cannot be converted to JSON; is it circular or a function?`);
  return json;
}

export function checkPattern(pattern: unknown): string {
  const text = checkName("a topic pattern", pattern);
  if (text.split(".").slice(0, -1).includes(">")) throw invalid(`> must come last in ${JSON.stringify(text)}`);

  const mistake = text.split(".").find((token) => token !== "*" && token !== ">" && /[*>]|[#%]$|^\+$/.test(token));
  if (mistake !== undefined) {
    throw invalid(`in ${JSON.stringify(text)}, ${mistake} is not a wildcard; write * for one token, or > for the rest`);
  }
  return text;
}
