// Carries an OpenTelemetry trace from a sender to its handlers.
//
// Every copy of @opentelemetry/api 1.x shares its state through these symbols. Using them needs no import, which
// would be a dependency and would fail in a bundle.

import type { Delivery } from "./delivery.js";
import { RetryAfter } from "./errors.js";

const API = Symbol.for("opentelemetry.js.api.1");
const SPAN = Symbol.for("OpenTelemetry Context Key SPAN");

const [CONSUMER, ERROR] = [4, 2];
const TRACEPARENT = /^(?!ff)[\da-f]{2}-(?!0{32})([\da-f]{32})-(?!0{16})([\da-f]{16})-([\da-f]{2})(-|$)/;

interface Api {
  context?: { active(): Context; with<T>(context: Context, work: () => T): T };
  trace?: { getTracer(name: string): { startSpan(name: string, options: object, parent: Context): Span } };
  propagation?: { extract(context: Context, headers: object, getter: object): Context };
}

interface Context {
  getValue(key: symbol): Span | undefined;
  setValue(key: symbol, span: object | undefined): Context;
}

interface Span {
  spanContext(): { traceId: string; spanId: string; traceFlags: number; traceState?: { serialize(): string } };
  setAttribute(name: string, value: string): unknown;
  setStatus(status: { code: number }): unknown;
  end(): void;
}

function api(): Api | undefined {
  return (globalThis as { [API]?: Api })[API];
}

/** Returns the W3C trace context headers of the active span, if there is a valid one. */
export function traceHeaders(): [string, string][] {
  const span = api()?.context?.active().getValue(SPAN)?.spanContext();
  if (!span || /^0*$/.test(span.traceId) || /^0*$/.test(span.spanId)) return [];
  const headers: [string, string][] = [["traceparent", `00-${span.traceId}-${span.spanId}-0${span.traceFlags & 1}`]];
  const state = span.traceState?.serialize();
  if (state) headers.push(["tracestate", state]);
  return headers;
}

/** Runs a handler in a consumer span, if the application has a tracer. */
export function traced(run: () => Promise<unknown>, subscriber: string, message: Delivery, attempt: number): Promise<unknown> {
  const { context, trace } = api() ?? {};
  if (!context || !trace) return run();
  // Otherwise the parent could be the span that started the worker.
  const parent = withSender(context.active().setValue(SPAN, undefined), message);
  const sender = parent.getValue(SPAN)?.spanContext();
  const attributes = {
    "messaging.system": "sendoff",
    "messaging.operation.name": "process",
    "messaging.operation.type": "process",
    "messaging.destination.name": message.topic,
    "messaging.destination.subscription.name": subscriber,
    "messaging.message.id": message.id,
    "sendoff.attempt": attempt,
  };
  const options = { kind: CONSUMER, attributes, links: sender ? [{ context: sender }] : [] };
  const span = trace.getTracer("sendoff").startSpan(`process ${message.topic}`, options, parent);
  function fail(error: unknown): never {
    if (error instanceof RetryAfter) throw error;
    // Its text may quote the body.
    span.setAttribute("error.type", error instanceof Error ? error.name : "_OTHER");
    span.setStatus({ code: ERROR });
    throw error;
  }
  return context.with(parent.setValue(SPAN, span), run).catch(fail).finally(() => span.end());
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
