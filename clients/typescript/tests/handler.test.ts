// The handler behind real HTTP servers.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import Sqlite from "better-sqlite3";
import { configure, type Delivery, type Handler, handler, migrate, Reject, RetryAfter, send } from "sendoff";
import { delivery, sent } from "sendoff/testing";
import { cli, isFull, newSecret, scratch, serve, sqlitePath } from "./support.ts";

function recorder(work: (message: Delivery) => unknown = () => {}): { hook: Handler; applied: Delivery[] } {
  const db = new Sqlite(":memory:");
  migrate(db);
  const applied: Delivery[] = [];
  const hook = handler(db, { consumer: "test" }, (_, message) => {
    work(message);
    applied.push(message);
  });
  return { hook, applied };
}

function post([headers, body]: ReturnType<typeof delivery>): RequestInit {
  return { method: "POST", headers, body: new Uint8Array(body) };
}

test("a message from the relay is decoded as it was sent", async (t) => {
  const store = await scratch("sqlite");
  const db = new Sqlite(sqlitePath(store.url));
  t.after(() => (db.close(), store.drop()));
  migrate(db);
  const message = {
    id: " crêpe.1 ",
    source: "a/b%",
    topic: "50% off 🎪",
    key: "line\nbreak",
    headers: { "X-Name": "Zoë", "x-name": "", Host: "h", "Set-Cookie": "a, b", constructor: "c", snake_case: "%20" },
    body: Buffer.from([0, 255, 13, 10]),
  };
  db.transaction(() => send(db, message))();

  const { hook, applied } = recorder();
  await cli("relay", "--store", store.url, "--to", await serve(t, hook.node), "--once");
  assert.deepEqual(applied, [message]);
});

test("the relay stores the reason for a rejection", async (t) => {
  const store = await scratch("sqlite");
  const db = new Sqlite(sqlitePath(store.url));
  t.after(() => (db.close(), store.drop()));
  migrate(db);
  db.transaction(() => send(db, { topic: "t", id: "order-1" }))();
  const { hook } = recorder(() => {
    throw new Reject("Zoë has no tax number");
  });
  await assert.rejects(cli("relay", "--store", store.url, "--to", await serve(t, hook.node), "--once"), { code: 3 });
  assert.match(await cli("show", "order-1", "--bodies", "--store", store.url), /Zoë has no tax number/);
});

test("a sent message can be delivered in a test", async () => {
  const db = new Sqlite(":memory:");
  migrate(db);
  db.transaction(() => send(db, { topic: "t", key: "k", json: { order: 1 } }))();
  const [message] = sent(db);
  const { hook, applied } = recorder();
  assert.equal(await hook(...delivery(message)), 204);
  assert.deepEqual({ ...applied[0], dueAt: null }, message);
});

const servers: Record<string, (t: TestContext, hook: Handler) => Promise<(init: RequestInit) => Promise<Response>>> = {
  async "node:http"(t, hook) {
    const url = await serve(t, hook.node);
    return (init) => fetch(url, init);
  },
  "the Fetch API": async (_, hook) => (init) => hook.fetch(new Request("http://localhost", init)),
};

for (const [name, start] of Object.entries(servers)) {
  test(`${name} passes on RetryAfter`, async (t) => {
    const { hook } = recorder((message) => {
      throw new RetryAfter(1500, { pause: message.topic === "all" });
    });
    const request = await start(t, hook);

    for (const [topic, status] of Object.entries({ key: 425, all: 429 })) {
      const response = await request(post(delivery({ topic, json: 1 })));
      assert.deepEqual([response.status, response.headers.get("retry-after")], [status, "2"]);
    }
  });

  test(`${name} answers with the status that the relay expects`, async (t) => {
    const { hook, applied } = recorder((message) => message.json());
    const request = await start(t, hook);
    const status = async (init: RequestInit): Promise<number> => (await request(init)).status;
    const [headers, body] = delivery({ topic: "t", json: { order: 1 } });

    assert.equal(await status({}), 401);
    assert.equal(await status(post(delivery({ topic: "t", json: 1 }, { secrets: [newSecret()] }))), 401);
    assert.equal(await status(post([headers, Buffer.from("{}")])), 401);
    assert.equal(await status(post([{ ...headers, "sendoff-id": "other" }, body])), 400);
    const rejected = await request(post(delivery({ topic: "t", body: "not JSON" })));
    assert.deepEqual([rejected.status, await rejected.text()], [422, "the body is not JSON"]);
    assert.equal(await status(post([headers, body])), 204);
    assert.equal(await status(post([headers, body])), 204);
    assert.deepEqual(applied.map((message) => message.json()), [{ order: 1 }]);

    const large = delivery({ topic: "t", json: "x".repeat(1 << 20) });
    t.after(() => configure({ bodyBytesMax: 16 << 20 }));
    configure({ bodyBytesMax: 1000 });
    assert.equal(await status(post(large)), 413);
  });
}

test("node:http logs a handler's error and answers 500", async (t) => {
  const log = t.mock.method(console, "error", () => {});
  const { hook } = recorder(() => assert.fail("on purpose"));
  assert.equal((await fetch(await serve(t, hook.node), post(delivery({ topic: "t" })))).status, 500);
  assert.match(String(log.mock.calls[0].arguments[1]), /on purpose/);
});

test("a handler without a secret is refused at startup", () => {
  const db = new Sqlite(":memory:");
  assert.throws(() => handler(db, { consumer: "test", secrets: "" }, () => {}), /no webhook secret/);
});

test("better-sqlite3 refuses an asynchronous handler", async () => {
  const db = new Sqlite(":memory:");
  migrate(db);
  const request = delivery({ topic: "t" });
  // @ts-expect-error The types refuse it too.
  assert.throws(() => handler(db, { consumer: "test" }, async () => {}), /must not be async/);
  // @ts-expect-error As above.
  await assert.rejects(handler(db, { consumer: "test" }, () => Promise.resolve())(...request), /must not be async/);
  assert.equal(db.prepare("SELECT count(*) FROM sendoff_inbox").pluck().get(), 0);
});

if (isFull) {
  test("Express works before a body parser or with a raw one, and explains a parsed body", async (t) => {
    const { default: express } = await import("express");
    const { hook, applied } = recorder();
    const app = express().set("env", "test");
    app.post("/first", hook.node);
    app.post("/raw", express.raw({ type: "*/*" }), hook.node);
    app.post("/parsed", express.json(), hook.node);
    const url = await serve(t, app);
    const request = (path: string): Promise<Response> => fetch(url + path, post(delivery({ topic: path, json: {} })));

    await request("/first");
    await request("/raw");
    assert.match(await (await request("/parsed")).text(), /body parser has consumed/);
    assert.deepEqual(applied.map(({ topic }) => topic), ["/first", "/raw"]);
  });
}

test("sent takes a subscriber's patterns", () => {
  const db = new Sqlite(":memory:");
  migrate(db);
  db.transaction(() => ["a", "a.b", "a.b.c"].forEach((topic) => send(db, { topic })))();

  assert.deepEqual(["a", "a.*", "a.>"].map((topic) => sent(db, { topic }).length), [1, 1, 2]);
});
