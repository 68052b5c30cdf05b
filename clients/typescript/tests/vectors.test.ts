// The rules that are shared with the Rust and Python libraries.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { describe, test } from "node:test";
import Sqlite from "better-sqlite3";
import { barrier, countMessages, type Delivery, listMessages, type Message, migrate, send, verify } from "sendoff";
import { delivery, reset, sent } from "sendoff/testing";

const vectors = JSON.parse(readFileSync(new URL("../../vectors.json", import.meta.url), "utf8"), (_, value) =>
  typeof value?.times === "number" ? value.repeat.repeat(value.times) : value,
);

const db = new Sqlite(":memory:");
migrate(db);
const sendAlone = db.transaction((message: Message) => {
  reset(db);
  send(db, message);
});

function complete({ key = null, headers = {}, body = "", ...names }: Message): object {
  return { ...names, key, headers, body: Buffer.from(body) };
}

describe("messages", () => {
  for (const { name, message, error } of vectors.messages) {
    test(name, () => {
      if (error) return assert.throws(() => sendAlone(message), { name: "InvalidInput", code: error });
      sendAlone(message);
      assert.deepEqual(sent(db), [{ ...complete(message), dueAt: null }]);
      const options = { secrets: vectors.secret };
      assert.deepEqual(verify(...delivery(message, options), options), complete(message));
    });
  }
});

describe("list filters", () => {
  const sizes = ["subscriber", "topic", "key"].flatMap((name) => [
    { filter: { [name]: "é".repeat(512) }, valid: true },
    { filter: { [name]: `${"é".repeat(512)}x` }, valid: false },
  ]);
  const types = [{ limit: 1.5 }, { limit: "5" }, { after: 1 }, { withBodies: "false" }, { source: "app" }].map((filter) => ({ filter, valid: false }));

  for (const [index, { filter, valid }] of [...vectors.list_filters, ...sizes, ...types].entries()) {
    test(`${index}: ${JSON.stringify(filter).slice(0, 40)}`, () => {
      reset(db);
      if (valid) return assert.deepEqual(listMessages(db, filter), { messages: [], next: null });
      for (const read of [listMessages, countMessages]) assert.throws(() => read(db, filter), { name: "InvalidInput" });
    });
  }
});

describe("a continuation's headers", () => {
  const create = db.transaction((headers: unknown) => {
    reset(db);
    barrier.create(db, "b", ["a"], { headers: headers as never });
    return JSON.parse(String(db.prepare("SELECT body FROM sendoff_outbox").pluck().get())).headers;
  });

  test("the command has them only if there are any", () => {
    for (const none of [undefined, null, {}, { tenant: undefined }]) assert.equal(create(none), undefined);
    for (const headers of [{ a: "x".repeat(65_535) }, { "Sendoff-Barrier": "b", "sendoff-barrier-epoch": "1", "sendoff-barrier-reason": "all" }]) {
      assert.deepEqual(create(headers), headers);
    }
  });

  test("bad ones are refused without their values", () => {
    const malformed = ["secret", new Map([["a", "secret"]]), { a: 1 }, { a: null }, { "a b": "secret" }, { "": "secret" }, { a: "secret\n" }];
    for (const headers of [...malformed, { "Sendoff-Batch": "secret" }, { "sendoff-barrier-x": "secret" }]) {
      assert.throws(() => create(headers), { code: "invalid", message: /^(?!.*secret)/s });
    }
    assert.throws(() => create({ a: "x".repeat(65_536) }), { code: "too_large" });
  });
});

describe("outcomes", () => {
  const acknowledge = db.transaction((outcome: object) => {
    reset(db);
    barrier.ack(db, "b", "a", outcome);
    return JSON.parse(String(db.prepare("SELECT body FROM sendoff_outbox").pluck().get()));
  });
  for (const { name, outcome, stored, error } of vectors.outcomes) {
    test(name, () => {
      if (error) return assert.throws(() => acknowledge(outcome), { code: error });
      const { error: text = "", result } = acknowledge(outcome);
      assert.deepEqual([Buffer.byteLength(text), result !== undefined], [stored.bytes, stored.result]);
      assert.ok(text.endsWith(stored.ends));
    });
  }

  test("a failure with values that cannot be stored", () => {
    const sentCommand = acknowledge({ ok: false, error: new Error("a\0\ud83c"), result: 1n });
    assert.deepEqual(sentCommand, { member: "a", ok: false, error: "Error: a\ufffd\ufffd (result omitted)" });
  });
});

describe("times", () => {
  for (const { time, microseconds, error } of vectors.times) {
    test(time, () => {
      // A Date cannot lack an offset, so that case stays a string.
      const message = { topic: "t", dueAt: /(Z|[+-]\d\d:\d\d)$/.test(time) ? new Date(time) : time };
      if (error) return assert.throws(() => sendAlone(message), { code: error });
      sendAlone(message);
      const stored = db.prepare("SELECT due_at FROM sendoff_outbox").safeIntegers().pluck().get();
      assert.equal(stored, (BigInt(microseconds) / 1000n) * 1000n);
    });
  }
});

describe("secrets", () => {
  for (const { name, text, count, error } of vectors.secrets) {
    test(name, () => {
      const sign = (): string => delivery({ topic: "t" }, { secrets: text })[0]["webhook-signature"];
      if (error) assert.throws(sign, { code: error, message: /^(?!.*(eHh4|c2Vu))/ });
      else assert.equal(sign().split(" ").length, count);
    });
  }
});

describe("signatures", () => {
  for (const { name, secrets, id, timestamp, body_hex, signature, now, valid } of vectors.signatures) {
    test(name, (t) => {
      t.mock.timers.enable({ apis: ["Date"], now: now * 1000 });
      const [source, messageId] = id.split("/");
      const headers = {
        "Webhook-Id": id,
        "Webhook-Timestamp": timestamp,
        "Webhook-Signature": signature,
        "Sendoff-Source": source,
        "Sendoff-Id": messageId,
        "Sendoff-Topic": "t",
      };
      const check = (): string => verify(headers, Buffer.from(body_hex, "hex"), { secrets }).id;
      if (valid) assert.equal(check(), messageId);
      else assert.throws(check, { name: "InvalidDelivery", code: "signature" });
    });
  }
});

describe("deliveries", () => {
  for (const { name, headers, body_hex, message, error } of vectors.deliveries) {
    test(name, (t) => {
      t.mock.timers.enable({ apis: ["Date"], now: vectors.now * 1000 });
      const body = Buffer.from(body_hex, "hex");
      const decode = (): object => verify(new Headers(headers), body, { secrets: vectors.secret });
      if (error) assert.throws(decode, { name: "InvalidDelivery", code: error });
      else assert.deepEqual(decode(), complete({ ...message, body }));
    });
  }
});

/** `send` drops a record, so this adds it to the request as `sendoff consume` does. */
function received(headers: Record<string, string>, body = ""): Delivery {
  const options = { secrets: vectors.secret };
  const [request, bytes] = delivery({ topic: "orders", headers, body }, options);

  const name = `sendoff-header-${Buffer.from("sendoff-record").toString("hex")}`;
  const record = headers["sendoff-record"];
  const encoded = `${request["sendoff-encoded"] ?? ""} ${name}`;
  const added = record === undefined ? {} : { [name]: encodeURIComponent(record), "sendoff-encoded": encoded };
  return verify({ ...request, ...added }, bytes, options);
}

const hex = (value: Buffer | null): string | null => value?.toString("hex") ?? null;

describe("records", () => {
  for (const { name, headers, record: expected } of vectors.records) {
    test(name, () => {
      sendAlone({ topic: "orders", headers });
      assert.equal(sent(db)[0]?.headers["sendoff-record"], undefined);

      const { record } = received(headers);
      if (record === undefined) return assert.equal(expected, null);

      const { broker, topic, partition, offset, id } = record;
      const bytes = { key_hex: hex(record.key), headers: record.headers.map(([header, value]) => [header, hex(value)]) };
      assert.deepEqual({ broker, topic, partition, offset, id, time_ms: record.time?.getTime() ?? null, ...bytes }, expected);
      for (const [header, value] of new Map<string, string | null>(expected.headers)) assert.equal(hex(record.header(header)), value);
    });
  }
});

describe("tombstones", () => {
  for (const { name, headers, body, is_tombstone: isTombstone } of vectors.tombstones) {
    test(name, () => {
      const message = received(headers, body);
      assert.equal(message.isTombstone, isTombstone);

      if (isTombstone || body) assert.equal(message.json(), isTombstone ? null : JSON.parse(body));
      else assert.throws(() => message.json(), { name: "Reject" });
    });
  }
});
