// Arguments and defaults, beyond the shared vectors.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { beforeEach, test } from "node:test";
import { context, createTraceState, INVALID_SPAN_CONTEXT, type SpanContext, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import Sqlite from "better-sqlite3";
import { admit, barrier, configure, type Message, migrate, schema, send, Worker } from "sendoff";
import { reset, sent, type SentMessage } from "sendoff/testing";

const db = new Sqlite(":memory:");
for (const statement of schema("sqlite")) db.exec(statement);
db.exec("BEGIN");
beforeEach(() => reset(db));

function stored(message: Message): SentMessage {
  const id: string = send(db, message);
  const found = sent(db).find((other) => other.id === id);
  assert.ok(found);
  return found;
}

function nested(depth: number): unknown {
  return JSON.parse("[".repeat(depth) + "]".repeat(depth));
}

test("require and import load the same library", () => {
  const require = createRequire(import.meta.url);
  assert.equal(require("sendoff").send, send);
  assert.equal(require("sendoff/testing").sent, sent);
});

test("the default id is a version 7 UUID of the current time", (t) => {
  t.mock.timers.enable({ apis: ["Date"], now: 0x01a2_b3c4_d5e6 });
  assert.match(stored({ topic: "t" }).id, /^01a2b3c4-d5e6-7[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/);
});

test("a delay counts from now", (t) => {
  t.mock.timers.enable({ apis: ["Date"], now: Date.parse("2030-01-01T00:00:00Z") });
  assert.deepEqual(stored({ topic: "t", delayMs: 60_000 }).dueAt, new Date("2030-01-01T00:01:00Z"));
});

test("falsy values are values", () => {
  for (const json of [null, 0, false, ""]) assert.equal(stored({ topic: "t", json }).json(), json);
  const { id, key } = stored({ topic: "t", id: 0, key: 0 });
  assert.deepEqual([id, key], ["0", "0"]);
});

test("json keeps what JSON can represent", () => {
  const json = { at: new Date(0), absent: undefined, empty: [{}, [], Object.create(null), null] };
  assert.deepEqual(stored({ topic: "t", json }).json(), { at: "1970-01-01T00:00:00.000Z", empty: [{}, [], {}, null] });
});

test("json sets the content type unless there is one", () => {
  assert.deepEqual(stored({ topic: "t", json: 1 }).headers, { "content-type": "application/json" });
  const headers = { "Content-Type": "application/ld+json" };
  assert.deepEqual(stored({ topic: "t", json: 1, headers }).headers, headers);
});

test("an undefined header is left out", () => {
  const headers = { "request-id": undefined, "Content-Type": undefined, empty: "" } as never;
  assert.deepEqual(stored({ topic: "t", json: 1, headers }).headers, { empty: "", "content-type": "application/json" });
});

test("mistakes in a message are refused without quoting the payload", () => {
  const circular: Record<string, unknown> = {};
  circular["private"] = circular;
  const mistakes = [
    { payload: "private" },
    { json: "private", body: "private" },
    { body: { private: 1 } },
    { body: "private\ud800" },
    ...[circular, [NaN], [1n], new Map(), Promise.resolve(), () => {}, "\ud800", nested(100_000)].map((json) => ({ json })),
    ...[undefined, [undefined], { at: new Date(NaN) }, new Error("private"), /private/].map((json) => ({ json })),
    ...[new URLSearchParams("private"), Object.assign(new Error("private"), { code: 1 })].map((json) => ({ json })),
    ...[1.5, 2 ** 53, {}, true, "\ud800"].map((key) => ({ key })),
    ...[{ a: 1 }, { a: "private\n" }, new Headers({ a: "b" }), "a"].map((headers) => ({ headers })),
    ...[Date.now(), "2030-01-01T00:00:00Z", new Date(NaN), new Date(Date.now() / 1000)].map((dueAt) => ({ dueAt })),
    { delayMs: "5" },
    { delayMs: 5, dueAt: new Date() },
  ];
  for (const mistake of mistakes) {
    assert.throws(() => send(db, { topic: "t", ...mistake } as Message), { code: "invalid", message: /^(?!.*private)/ });
  }
  assert.deepEqual(sent(db), []);
});

test("mistakes in barrier and inbox calls are refused before anything is written", () => {
  const create = (options: object) => () => barrier.create(db, "b", ["a"], options);
  const mistakes: [string, () => unknown][] = [
    ["invalid", () => admit(db, "", "shop", "1")],
    ["invalid", () => admit(db, "test", "shop", undefined as never)],
    ["too_large", () => admit(db, "test", "shop", "x".repeat(1025))],
    ["invalid", () => barrier.create(db, "", ["a"])],
    ["invalid", () => barrier.create(db, "b", "abc")],
    ["invalid", () => barrier.grow(db, "b", [""])],
    ["duplicate_name", () => barrier.create(db, "b", [1, "1"])],
    ["invalid", create({ continue_with: "done" })],
    ["invalid", create({ continueWith: "$sendoff.done" })],
    ["invalid", create({ onDeadline: "continue" })],
    ["invalid", create({ deadlineMs: Date.now() })],
    ["invalid", create({ atLeast: 2 })],
    ["invalid", create({ sealed: "false" })],
    ["invalid", create({ tenant: "acme" })],
    ["invalid", create({ state: nested(65) })],
    ["too_large", create({ state: "x".repeat(262_144) })],
    ["too_large", () => barrier.ack(db, "b", "a", { result: "x".repeat(8192) })],
  ];
  for (const [code, mistake] of mistakes) assert.throws(mistake, { code }, String(mistake));
  assert.equal(db.prepare("SELECT count(*) FROM sendoff_outbox").pluck().get(), 0);
  create({ state: nested(64) })();
  assert.deepEqual(sent(db), [], "barrier commands are not listed");
});

test("an unsupported connection is refused", () => {
  for (const connection of [undefined, null, "postgres://", {}, Promise.resolve(db), { query() {} }]) {
    assert.throws(() => send(connection as never, { topic: "t" }), /unsupported connection/);
  }
});

test("settings change the source and the body limit", (t) => {
  t.after(() => configure({ source: "app", bodyBytesMax: 16 << 20 }));
  configure({ source: "shop", bodyBytesMax: 3 });
  assert.equal(stored({ topic: "t", body: "abc" }).source, "shop");
  assert.throws(() => send(db, { topic: "t", body: "abcd" }), { code: "too_large" });
  assert.throws(() => configure({ source: "" }), { code: "invalid" });
});

test("a pattern must not have another system's wildcard", () => {
  for (const pattern of ["orders*", "orders.#", "orders.+", "orders%"]) {
    assert.throws(() => new Worker(db).subscribe("billing", pattern, () => {}), { code: "invalid", message: /is not a wildcard/ });
  }
  new Worker(db).subscribe("billing", ["orders.*", "orders.>", "c++.a#b"], () => {});
});

test("an older database is upgraded", () => {
  const old = new Sqlite(":memory:");
  const all = schema("sqlite");
  for (const statement of all.slice(0, -schema("sqlite", 3).length)) old.exec(statement);
  migrate(old);
  const objects = "SELECT name, sql FROM sqlite_master ORDER BY name";
  assert.deepEqual(old.prepare(objects).all(), db.prepare(objects).all());
});

test("the active span's context is sent, unless the caller gives one", (t) => {
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  t.after(() => context.disable());
  const within = (span: SpanContext, headers?: Record<string, string>): object =>
    context.with(trace.setSpanContext(context.active(), span), () => stored({ topic: "t", headers }).headers);

  const span = { traceId: "ab".repeat(16), spanId: "cd".repeat(8), traceFlags: 1, traceState: createTraceState("a=1") };
  assert.deepEqual(within(span), { traceparent: `00-${span.traceId}-${span.spanId}-01`, tracestate: "a=1" });
  assert.deepEqual(within(span, { TraceParent: "mine" }), { TraceParent: "mine" });
  assert.deepEqual(within(INVALID_SPAN_CONTEXT), {});
  assert.deepEqual(stored({ topic: "t" }).headers, {});
});
