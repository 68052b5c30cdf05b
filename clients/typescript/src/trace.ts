// Reads the active OpenTelemetry span.
//
// Every copy of @opentelemetry/api 1.x shares its state through these symbols. Using them needs no import, which
// would be a dependency and would fail in a bundle.

const API = Symbol.for("opentelemetry.js.api.1");
const SPAN = Symbol.for("OpenTelemetry Context Key SPAN");

interface Api {
  context?: { active(): { getValue(key: symbol): Span | undefined } };
}

interface Span {
  spanContext(): { traceId: string; spanId: string; traceFlags: number; traceState?: { serialize(): string } };
}

/** Returns the W3C trace context headers of the active span, if there is a valid one. */
export function traceHeaders(): [string, string][] {
  const span = (globalThis as { [API]?: Api })[API]?.context?.active().getValue(SPAN)?.spanContext();
  if (!span || /^0*$/.test(span.traceId) || /^0*$/.test(span.spanId)) return [];
  const headers: [string, string][] = [["traceparent", `00-${span.traceId}-${span.spanId}-0${span.traceFlags & 1}`]];
  const state = span.traceState?.serialize();
  if (state) headers.push(["tracestate", state]);
  return headers;
}
