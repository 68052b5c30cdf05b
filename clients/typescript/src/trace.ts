// Carries an OpenTelemetry trace from a sender to its handlers.
//
// Every copy of @opentelemetry/api 1.x shares its state through these symbols. Using them needs no import, which
// would be a dependency and would fail in a bundle.

import type { Delivery } from "./delivery.js";
import { serverOf } from "./drivers/address.js";
import { RetryAfter } from "./errors.js";
import type { Operation } from "./operation.js";
import { verdictOf } from "./verdict.js";

const API = Symbol.for("opentelemetry.js.api.1");
const SPAN = Symbol.for("OpenTelemetry Context Key SPAN");
const HANDLED_TOPIC = Symbol.for("sendoff.handledTopic");

const [PRODUCER, CONSUMER, ERROR] = [3, 4, 2];
const TRACEPARENT = /^(?!ff)[\da-f]{2}-(?!0{32})([\da-f]{32})-(?!0{16})([\da-f]{16})-([\da-f]{2})(-|$)/;

interface Api {
  context?: { active(): Context; with<T>(context: Context, work: () => T): T };
  trace?: { getTracer(name: string): { startSpan(name: string, options: object, parent: Context): Span } };
  propagation?: { extract(context: Context, headers: object, getter: object): Context };
}

interface Context {
  getValue(key: symbol): unknown;
  setValue(key: symbol, value: unknown): Context;
  deleteValue(key: symbol): Context;
}

interface Span {
  spanContext(): { traceId: string; spanId: string; traceFlags: number; traceState?: { serialize(): string } };
  setAttribute(name: string, value: string): unknown;
  setStatus(status: { code: number }): unknown;
  end(): void;
}

export interface TracedAttempt {
  subscriber: string;
  attempt: number;
  /** Set for a give-up handler. */
  reason: string | undefined;
  pool: object;
}

export interface AttemptSpan {
  /** Makes the span the active one for `work`. */
  run<T>(work: () => T): T;
  fail(error: unknown): void;
  end(): void;
}

const UNTRACED: AttemptSpan = { run: (work) => work(), fail() {}, end() {} };

function api(): Api | undefined {
  return (globalThis as { [API]?: Api })[API];
}

function spanIn(context: Context | undefined): Span | undefined {
  return context?.getValue(SPAN) as Span | undefined;
}

/** The API does not share its root context. */
function newContext(values = new Map<symbol, unknown>()): Context {
  const setValue = (key: symbol, value?: unknown): Context => newContext(new Map(values).set(key, value));
  return { getValue: (key) => values.get(key), setValue, deleteValue: setValue };
}

/** Returns the W3C trace context headers of the active span, if there is a valid one. */
export function traceHeaders(topic: string, isDelayed: boolean): [string, string][] {
  const active = api()?.context?.active();
  const handled = active?.getValue(HANDLED_TOPIC);
  // Otherwise a message that reschedules itself would make one endless trace.
  if (handled !== undefined && (isDelayed || topic === handled)) return [];
  const span = spanIn(active)?.spanContext();
  if (!span || /^0*$/.test(span.traceId) || /^0*$/.test(span.spanId)) return [];
  const headers: [string, string][] = [["traceparent", `00-${span.traceId}-${span.spanId}-0${span.traceFlags & 1}`]];
  const state = span.traceState?.serialize();
  if (state) headers.push(["tracestate", state]);
  return headers;
}

/** Runs the operation that writes the messages in a producer span, if the application has an active span. */
export function* tracedSend<T>(tx: object, messages: { id: string; topic: string }[], operation: Operation<T>): Operation<T> {
  const { context, trace } = api() ?? {};
  const [first] = messages;
  if (!context || !trace || !first || !spanIn(context.active())) return yield* operation;
  const topic = messages.every((message) => message.topic === first.topic) ? first.topic : undefined;
  const attributes = {
    ...commonAttributes("send", topic, tx),
    "messaging.operation.type": "send",
    ...(messages.length === 1 ? { "messaging.message.id": first.id } : { "messaging.batch.message_count": messages.length }),
  };
  const span = trace.getTracer("sendoff").startSpan(topic ? `send ${topic}` : "send", { kind: PRODUCER, attributes }, context.active());
  try {
    return yield* operation;
  } catch (error) {
    fail(span, error);
    throw error;
  } finally {
    span.end();
  }
}

/** Starts a consumer span, if the application has a tracer. Its context has only what the message carries. */
export function startAttemptSpan(message: Delivery, { subscriber, attempt, reason, pool }: TracedAttempt): AttemptSpan {
  const { context, trace } = api() ?? {};
  if (!context || !trace) return UNTRACED;
  const parent = withSender(newContext(), message);
  const sender = spanIn(parent)?.spanContext();
  const operation = reason === undefined ? "process" : "give_up";
  const attributes = {
    ...commonAttributes(operation, message.topic, pool),
    "messaging.operation.type": "process",
    "messaging.destination.subscription.name": subscriber,
    "messaging.message.id": message.id,
    "messaging.sendoff.attempt": attempt,
    "messaging.sendoff.give_up.reason": reason,
  };
  const options = { kind: CONSUMER, attributes, links: sender ? [{ context: sender }] : [] };
  const span = trace.getTracer("sendoff").startSpan(`${operation} ${message.topic}`, options, parent);
  const active = parent.setValue(SPAN, span).setValue(HANDLED_TOPIC, message.topic);
  return { run: (work) => context.with(active, work), fail: (error) => fail(span, error), end: () => span.end() };
}

/** The SDK drops the attributes that are undefined. */
function commonAttributes(operation: string, topic: string | undefined, database: object): object {
  const server = serverOf(database);
  return {
    "messaging.system": "sendoff",
    "messaging.operation.name": operation,
    "messaging.destination.name": topic,
    "server.address": server?.host,
    "server.port": server?.port,
  };
}

/** It leaves out the error's text, which may quote the body. */
function fail(span: Span, error: unknown): void {
  if (verdictOf(error) instanceof RetryAfter) return;
  span.setAttribute("error.type", error instanceof Error ? error.constructor.name || error.name : "_OTHER");
  span.setStatus({ code: ERROR });
}

function withSender(root: Context, message: Delivery): Context {
  const headers = Object.fromEntries(Object.entries(message.headers).map(([name, value]) => [name.toLowerCase(), value]));
  const extracted = api()?.propagation?.extract(root, headers, { get: Reflect.get, keys: Object.keys }) ?? root;
  // `send` writes this header whichever propagator the application has.
  const [, traceId, spanId, flags] = TRACEPARENT.exec(headers["traceparent"] ?? "") ?? [];
  if (!flags || extracted.getValue(SPAN)) return extracted;
  const sender = { traceId, spanId, traceFlags: Number.parseInt(flags, 16), isRemote: true };
  return extracted.setValue(SPAN, { spanContext: () => sender, isRecording: () => false });
}
