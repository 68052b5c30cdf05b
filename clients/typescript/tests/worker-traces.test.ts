// The spans of sends and attempts. The table of handler cases checks their status.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { once } from "node:events";
import { beforeEach, test } from "node:test";
import { context, propagation, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { sendAll, send as sendOne } from "sendoff";
import { drivers } from "./drivers.ts";
import { until } from "./support.ts";
import { exporter } from "./tracing.ts";
import { orders, shop } from "./worker-support.ts";

const QUICK = { transaction: false, backoffFirstMs: 1 } as const;
const finished = (kind: SpanKind) => exporter.getFinishedSpans().filter((span) => span.kind === kind);

beforeEach(() => exporter.reset());

for (const driver of [drivers[0], drivers[2]]) {
  test(`${driver.name}: a trace and around reach every handler`, async (t) => {
    const storage = new AsyncLocalStorage<string>();
    const { worker, send, left, client } = await shop(t, driver);
    const seen: unknown[] = [];
    await worker({ around: (run, { subscriber }) => storage.run(subscriber, run).catch(() => {}) })
      .subscribe("billing", "orders.>", (tx) => (seen.push(storage.getStore()), sendOne(tx as typeof client.pool, { topic: "paid" }) as never))
      .subscribe("email", "paid", (_, __, { attempt }) => (seen.push(storage.getStore()), assert.equal(attempt, 2)), QUICK)
      .start();
    const request = trace.getTracer("test").startSpan("request");
    await context.with(trace.setSpan(context.active(), request), () => send(...orders(0, 1)));
    await left(0);
    assert.deepEqual(seen, ["billing", "email", "email"]);
    const spans = finished(SpanKind.CONSUMER).toSorted((a, b) => a.name.localeCompare(b.name));
    assert.deepEqual(finished(SpanKind.PRODUCER).map((span) => [span.name, span.parentSpanContext?.spanId]), [
      ["send orders.placed", request.spanContext().spanId],
      ["send paid", spans[0].spanContext().spanId],
    ]);
    assert.deepEqual(spans.map((span) => [span.name, span.kind, span.status.code, span.parentSpanContext?.spanId]), [
      ["process orders.placed", SpanKind.CONSUMER, SpanStatusCode.UNSET, request.spanContext().spanId],
      ["process paid", SpanKind.CONSUMER, SpanStatusCode.ERROR, spans[0].spanContext().spanId],
      ["process paid", SpanKind.CONSUMER, SpanStatusCode.UNSET, spans[0].spanContext().spanId],
    ]);
  });
}

test("spans name the failure, the server and a give-up", async (t) => {
  const { worker, send, db } = await shop(t, drivers[0]);
  class Declined extends Error {}
  await worker()
    .subscribe("billing", "bill", () => Promise.reject(new Declined()), { attemptsMax: 1, onGiveUp() {} })
    .subscribe("email", "mail", (_, __, { signal }) => once(signal, "abort"), { ...QUICK, attemptsMax: 1, timeoutMs: 10 })
    .start();
  await send({ topic: "bill" }, { topic: "mail" });
  await until("all have ended", () => exporter.getFinishedSpans().length === 3);
  const names = ["error.type", "messaging.sendoff.give_up.reason", "messaging.sendoff.attempt", "server.address", "server.port"];
  const usual = [1, new URL(db.url).hostname, Number(new URL(db.url).port)];
  assert.deepEqual(exporter.getFinishedSpans().map((span) => [span.name, ...names.map((name) => span.attributes[name])]).sort(), [
    ["give_up bill", undefined, "attempts", ...usual],
    ["process bill", "Declined", undefined, ...usual],
    ["process mail", "SendoffError", undefined, ...usual],
  ]);
});

test("a handler has no baggage from the start, and a rescheduled message begins a new trace", async (t) => {
  const { worker, send, left, client } = await shop(t, drivers[0]);
  const seen: Record<string, unknown> = {};
  const next = [{ id: "same", topic: "tick" }, { id: "delayed", topic: "other", delayMs: 1 }, { id: "other", topic: "other" }];
  const one = worker().subscribe("s", ">", (tx, { id, headers }) => {
    seen[id] = propagation.getActiveBaggage() ?? "traceparent" in headers;
    return id === "first" && sendAll(tx as typeof client.pool, next);
  });
  await context.with(propagation.setBaggage(context.active(), propagation.createBaggage({ user: { value: "ada" } })), () => one.start());
  await send({ id: "first", topic: "tick" });
  await left(0);
  assert.deepEqual(seen, { first: false, same: false, delayed: false, other: true });
  assert.deepEqual(finished(SpanKind.PRODUCER).map(({ name, attributes }) => [name, attributes["messaging.batch.message_count"]]), [["send", 3]]);
});
