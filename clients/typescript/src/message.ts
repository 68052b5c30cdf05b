// Validates a message by the rules of the Rust builder, and fills in its defaults.

import { randomUUID } from "node:crypto";
import { types } from "node:util";
import { invalid } from "./errors.js";
import { RECORD_HEADER } from "./record.js";
import { settings } from "./settings.js";
import { traceHeaders } from "./trace.js";
import {
  checkName,
  checkOptions,
  checkSize,
  checkText,
  checkTopic,
  checkUnicode,
  type Identifier,
  integerAsText,
  toJson,
} from "./validate.js";

export interface Message {
  topic: string;
  /** Messages with the same key are first delivered in the order they were sent. */
  key?: Identifier | null | undefined;
  /**
   * A value to send as `application/json`.
   *
   * Unless you set `jsonEncoder`, `undefined`, `NaN`, a `bigint`, an invalid `Date`, an `Error`, a `Map` and the like
   * are refused. A property that is `undefined` is left out.
   */
  json?: unknown;
  /** Bytes, or text to send as UTF-8. */
  body?: string | Uint8Array | undefined;
  /** A header whose value is undefined is left out. */
  headers?: Readonly<Record<string, string>> | undefined;
  /** Unique together with the source. Default: a new version 7 UUID. */
  id?: Identifier | undefined;
  /** Default: the configured source. */
  source?: string | undefined;
  /** The earliest time of delivery. */
  dueAt?: Date | null | undefined;
  /** Sets `dueAt` from this machine's clock. */
  delayMs?: number | undefined;
}

export interface ValidMessage {
  id: string;
  source: string;
  topic: string;
  key: string | null;
  headers: Record<string, string>;
  body: Buffer;
  dueAt: Date | null;
}

export const BATCH_HEADER = "sendoff-batch";
export const KEY_BYTES_MAX = 1024;

const FIELDS = ["topic", "key", "json", "body", "headers", "id", "source", "dueAt", "delayMs"];
const HEADERS_BYTES_MAX = 64 << 10;
const EARLIEST = Date.parse("0001-01-01T00:00:00Z");
const LATEST = Date.parse("9999-12-30T22:00:00.999Z");

export function buildMessage(message: Message): ValidMessage {
  checkOptions("the message", message, FIELDS);
  const key = integerAsText(message.key) ?? null;
  return {
    id: checkName("the id", integerAsText(message.id) ?? newId()),
    source: checkName("the source", message.source ?? settings.source),
    topic: checkTopic("the topic", message.topic),
    key: key === null ? null : checkText("the key", key, KEY_BYTES_MAX),
    headers: buildHeaders(message),
    body: buildBody(message),
    dueAt: buildDueAt(message),
  };
}

/** A change to a barrier, for the relay to apply. */
export function buildCommand(action: string, barrier: string, fields: object): ValidMessage {
  // The relay reads this body, so it must not pass through the application's encoder.
  const headers = { "content-type": "application/json" };
  const message = buildMessage({ topic: action, key: `barrier:${barrier}`, headers, body: toJson("json", fields) });
  return { ...message, topic: `$sendoff.barrier.${action}` };
}

/** Returns a version 7 UUID. */
function newId(): string {
  const time = Date.now().toString(16).padStart(12, "0");
  return `${time.slice(0, 8)}-${time.slice(8)}-7${randomUUID().slice(15)}`;
}

function buildHeaders({ topic, headers, json, dueAt, delayMs }: Message): Record<string, string> {
  // A handler may pass on its message's headers, but the record describes only that message.
  const entries = headerEntries(headers).filter(([name]) => name !== RECORD_HEADER);
  const has = (wanted: string): boolean => entries.some(([name]) => name.toLowerCase() === wanted);
  if (json !== undefined && !has("content-type")) entries.push(["content-type", "application/json"]);
  if (!has("traceparent")) entries.push(...traceHeaders(topic, Boolean(dueAt ?? delayMs)));
  return checkHeaders(entries);
}

/** Leaves out each header whose value is undefined. */
export function headerEntries(headers: Message["headers"]): [name: string, value: string][] {
  if (headers !== undefined && (typeof headers !== "object" || Symbol.iterator in Object(headers))) {
    throw invalid("the headers must be a plain object");
  }
  return Object.entries(headers ?? {}).filter(([, value]) => value !== undefined);
}

export function checkHeaders(entries: [name: string, value: string][]): Record<string, string> {
  let bytes = 0;
  for (const [name, value] of entries) {
    const what = `the header ${JSON.stringify(name)}`;
    if (!/^[^:\p{White_Space}\p{Cc}\p{Cs}]+$/u.test(name)) {
      throw invalid(`the name of ${what} is empty or has white space, a colon or a control character`);
    }
    if (/[\r\n]/.test(checkText(what, value, HEADERS_BYTES_MAX))) throw invalid(`${what} has a line break`);
    bytes += Buffer.byteLength(name) + Buffer.byteLength(value);
  }
  checkSize("the set of headers", bytes, HEADERS_BYTES_MAX);
  return Object.fromEntries(entries);
}

function buildBody(message: Message): Buffer {
  const { body, json } = message;
  if ("json" in message && json === undefined && body === undefined) {
    throw invalid("json is undefined; leave the property out to send an empty body");
  }
  if (json !== undefined && body !== undefined) throw invalid("give either json or body, not both");
  const given = json === undefined ? (body ?? "") : encode(json);
  if (typeof given !== "string" && !types.isUint8Array(given)) {
    throw invalid("the body must be a string or a Uint8Array; use json for other values");
  }
  checkSize("the body", Buffer.byteLength(given), settings.bodyBytesMax);
  return Buffer.from(typeof given === "string" ? checkUnicode("the body", given) : given);
}

function encode(json: unknown): string {
  const { jsonEncoder } = settings;
  return jsonEncoder ? checkUnicode("the result of jsonEncoder", jsonEncoder(json)) : toJson("json", json);
}

function buildDueAt({ dueAt = null, delayMs }: Message): Date | null {
  if (delayMs !== undefined) {
    if (dueAt !== null) throw invalid("give either dueAt or delayMs, not both");
    if (!Number.isFinite(delayMs)) throw invalid("delayMs must be a number of milliseconds");
    dueAt = new Date(Date.now() + delayMs);
  }
  if (dueAt === null) return null;
  if (!types.isDate(dueAt)) throw invalid("dueAt must be a Date");
  const time = dueAt.getTime();
  if (!(time >= EARLIEST && time <= LATEST)) throw invalid("the due time is not a date in the years 1 to 9999");
  if (time > 0 && time < 1e11) throw invalid("the due time is in the early 1970s; Date takes milliseconds, not seconds");
  return dueAt;
}
