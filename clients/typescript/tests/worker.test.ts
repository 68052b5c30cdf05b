// A worker in the test's own process.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { barrier, type Connection, Reject, Worker } from "sendoff";
import { reset } from "sendoff/testing";
import { drivers, relayDrivers } from "./drivers.ts";
import { binary, cli, count, isFull, until } from "./support.ts";
import { folder, lastRelay, orders, shop } from "./worker-support.ts";

const more = isFull ? (await import("./more-drivers.ts")).drivers : [];
const [postgres, mysql] = drivers;

for (const driver of [...drivers, ...more]) {
  test(`${driver.name} on ${driver.dialect}: a failure delays only its subscriber's later messages of that key`, async (t) => {
    const { db, client, worker, record, send, applied, left, json, checkOnce } = await shop(t, driver);
    let isBroken = true;
    function charge({ id }: { id: string }): void {
      if (isBroken && id === "m3") throw new TypeError("no amount\nsecret");
      if (isBroken && id === "m4") throw new Reject("no customer", { cause: new Error("secret") });
    }
    await worker()
      .subscribe("billing", "orders.>", record("billing", charge), { attemptsMax: 2, batchMax: 10 })
      .subscribe("email", ["orders.placed", "other"], record("email"))
      .subscribe("sql", "sql", (tx, { body }) => client.execute(tx, String(body)) as never, { attemptsMax: 1 })
      .start();
    await send(...orders(0, 30));
    await left(2, "quarantined_at IS NOT NULL");
    await left(6);
    await checkOnce("email", 30);
    assert.equal((await applied("billing")).length, 24);

    const [failed] = (await json("show", "m3", "--source", "_subscriber.billing.app")).messages;
    assert.deepEqual([failed.attempts, failed.last_error], [2, "TypeError: no amount"]);
    assert.match(failed.response, /^at charge /);
    const [rejected] = (await json("show", "m4", "--source", "_subscriber.billing.app")).messages;
    assert.deepEqual([rejected.attempts, rejected.last_error], [1, "Reject: no customer"]);
    const [whole] = (await json("messages", "show", "m4", "--source", "_subscriber.billing.app", "--bodies")).messages;
    assert.equal(whole.error_detail, "Reject [rejected]: no customer\ncaused by Error: secret");
    assert.doesNotMatch(JSON.stringify([failed, rejected]), /secret/);

    isBroken = false;
    await json("messages", "retry", "--state", "quarantined", "--yes");
    await left(0);
    await checkOnce("billing", 30);
    await checkOnce("email", 30);

    // A database's error is shown without the row's values.
    await db.query("CREATE TABLE cards (n integer PRIMARY KEY, owner varchar(99) UNIQUE)");
    const secret = `'secret - "secret" secret''s\n  at secret'`;
    const values = [`(1, ${secret}), (2, ${secret})`, `(${secret}, '')`];
    await send(...values.map((rows, id) => ({ topic: "sql", id, body: `INSERT INTO cards VALUES ${rows}` })));
    await left(2, "quarantined_at IS NOT NULL");
    const text = JSON.stringify([await json("messages", "show", "0"), await json("messages", "show", "1")]);
    assert.match(text, /(unique|duplicate).*(integer|mismatch)/is);
    assert.doesNotMatch(text, /secret/);
  });

  test(`${driver.name} on ${driver.dialect}: a handler that has lost its claim commits nothing`, async (t) => {
    const { client, deliveries, errors, worker, record, send, applied, left } = await shop(t, driver);
    const lose = record("s", (_, tx) => client.execute(tx, `UPDATE ${deliveries} SET claim = claim + 1`));
    await worker().subscribe("s", ">", lose, { attemptsMax: 1 }).start();
    await send(...orders(0, 1));
    await left(1, "quarantined_at IS NOT NULL");
    assert.deepEqual([await applied("s"), Object(errors[0]).code], [[], "claim_lost"]);
    await client.transaction((tx) => reset(tx));
    await left(0);
  });
}

for (const driver of relayDrivers) {
  describe(driver.dialect, () => {
    test("delays and barriers' deadlines work, and the relay is restarted if it dies", async (t) => {
      const { worker, client, record, send, applied, errors } = await shop(t, driver);
      await worker().subscribe("all", ">", record("all")).start();
      await send({ topic: "later", id: "later", delayMs: 300 });
      await client.transaction((tx) => barrier.create(tx, "b", ["a"], { continueWith: "done", deadlineMs: 1000, onDeadline: "continue" }));
      lastRelay().kill("SIGKILL");
      await until("both are handled", async () => (await applied("all")).length === 2);
      assert.match(String(errors), /SIGKILL; starting it again/);
    });

    test("a topic without a subscriber blocks no key, and waits for its subscriber", async (t) => {
      const { worker, record, send, applied, left } = await shop(t, driver);
      const old = worker().subscribe("billing", "orders.>", record("billing"));
      await old.start();
      await send({ topic: "users.added", id: "u", key: "k" }, { topic: "orders.placed", id: "o", key: "k" });
      await left(1);
      assert.deepEqual(await applied("billing"), ["o"]);
      await old.stop();
      await worker().subscribe("billing", "orders.>", record("billing")).subscribe("crm", "users.*", record("crm")).start();
      await left(0);
      assert.deepEqual(await applied("crm"), ["u"]);
    });
  });
}

test("any text passes the pipe in both directions, and an onError that rejects is survived", async (t) => {
  const { worker, send, left, db, deliveries } = await shop(t, postgres);
  const log = t.mock.method(console, "error", () => {});
  const text = "a\u2028b\u2029c\u0085🎪";
  const message = { topic: "t", key: text, headers: { subject: text }, body: text.repeat(20_000) };
  let seen: object | undefined;
  await worker({ onError: async () => assert.fail("on purpose") }).subscribe("s", ">", (_, { topic, key, headers, body }) => {
    seen = { topic, key, headers, body: String(body) };
    // What the error repeats of the body would be removed.
    throw new Reject(`\ud800 \0 \r x\u2028y\u2029z\u0085${"🎈".repeat(600)}`);
  }).start();
  await send(message);
  await left(1, "quarantined_at IS NOT NULL");
  assert.deepEqual(seen, message);
  assert.equal(await count(db, `${deliveries} WHERE failures::json -> 0 ->> 'error' LIKE 'Reject: \ufffd%x%y%z%🎈%'`), 1);
  assert.match(log.mock.calls[0].arguments[0], /onError failed/);
});

test("the server's limits follow the timeout, but the application's lower ones stay", async (t) => {
  const { db, send, left, stops } = await shop(t, postgres);
  const pool = new pg.Pool({ connectionString: db.url, statement_timeout: 60_000 });
  const worker = new Worker(pool, { store: db.url, binary });
  stops.push(() => worker.stop().then(() => pool.end()));
  const show = "SELECT current_setting('statement_timeout') AS busy, current_setting('idle_in_transaction_session_timeout') AS idle";
  let inside: unknown;
  await worker.subscribe("s", ">", async (tx) => ([inside] = (await tx.query(show)).rows), { timeoutMs: 90_000 }).start();
  await send(...orders(0, 1));
  await left(0);
  assert.deepEqual([inside, ...(await pool.query(show)).rows], [{ busy: "1min", idle: "92s" }, { busy: "1min", idle: "0" }]);
});

test("a slow subscriber leaves transactions for the others, and all stay below the pool's size", async (t) => {
  const { worker, record, send, applied, left } = await shop(t, postgres);
  const gate = Promise.withResolvers<void>();
  let waiting = 0;
  await worker()
    .subscribe("slow", "orders.>", record("slow", () => (waiting++, gate.promise)))
    .subscribe("quick", "other", record("quick"))
    .start();
  await send(...orders(0, 30));
  await until("the slow one has all that it may", () => waiting >= 4);
  await send({ topic: "other" });
  await until("the quick one has run", async () => (await applied("quick")).length === 1);
  assert.equal(waiting, 4);
  gate.resolve();
  await left(0);
  assert.throws(() => new Worker(new pg.Pool({ max: 4 }), { concurrency: 4 }), /below the pool's size, 4/);
});

test("a body that only the next version can read is handled after the deploy", async (t) => {
  const { worker, send, left, record, applied } = await shop(t, postgres);
  const old = worker().subscribe("s", ">", (_, message) => message.json());
  assert.equal(old.isReady, false);
  await old.start();
  await send({ topic: "t", id: "xml", key: "k", body: "<order/>" }, { topic: "t", id: "next", key: "k", json: 1 });
  await left(1, "quarantined_at IS NOT NULL");
  assert.deepEqual([old.isReady, await old.stop().then(() => old.isReady)], [true, false]);
  await worker().subscribe("s", ">", record("s")).start();
  await left(0);
  assert.deepEqual(await applied("s"), ["xml", "next"]);
});

test("a send wakes the relay", async (t) => {
  const { worker, record, send, left } = await shop(t, postgres);
  const config = join(folder(t), "sendoff.toml");
  writeFileSync(config, 'relay.poll = "10m"');
  await worker({ config }).subscribe("s", ">", record("s")).start();
  await setTimeout(500);
  await send(...orders(0, 1));
  await left(0);
});

for (const [driver, kill] of [[postgres, "SELECT pg_terminate_backend(pg_backend_pid())"], [mysql, "KILL CONNECTION_ID()"]] as const) {
  test(`${driver.dialect}: a connection that is lost during a handler costs no attempt`, async (t) => {
    const { worker, client, record, send, applied, left } = await shop(t, driver);
    let calls = 0;
    await worker().subscribe("s", ">", record("s", (_, tx) => calls++ || client.execute(tx, kill)), { attemptsMax: 1 }).start();
    await send(...orders(0, 1));
    await left(0);
    assert.deepEqual([calls, await applied("s")], [2, ["m0"]]);
  });
}

test("the pool can be closed after a stop that interrupted a query", async (t) => {
  const { send, db } = await shop(t, postgres);
  const pool = new pg.Pool({ connectionString: db.url });
  const sleeping = () => count(db, "pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'");
  const worker = new Worker(pool, { store: db.url, binary, onError() {} });
  await worker.subscribe("s", ">", (tx) => tx.query("SELECT pg_sleep(600)"), { timeoutMs: 600_000 }).start();
  await send(...orders(0, 1));
  await until("the query runs", async () => (await sleeping()) === 1);
  await worker.stop({ timeoutMs: 0 });
  await pool.end();
  await until("the query has ended", async () => (await sleeping()) === 0);
});

test("the stored error has the reason, whatever is thrown", async (t) => {
  const { worker, send, left, db, deliveries } = await shop(t, postgres);
  const cases: [unknown, string][] = [
    [{ status: 402, message: "declined" }, "declined"],
    [null, "a value of type null was thrown"],
    [new Error("\nInvalid call\nsecret"), "Error: Invalid call"],
    [new TypeError("fetch failed", { cause: new AggregateError([new Error("refused")]) }), "TypeError: fetch failed; caused by AggregateError; caused by Error: refused"],
    [{ get message() { throw new Error("secret"); } }, "the handler threw a value that cannot be read"],
  ];
  await worker().subscribe("s", ">", (_, { id }) => Promise.reject(cases[Number(id.slice(1))]![0]), { attemptsMax: 1 }).start();
  await send(...orders(0, cases.length));
  await left(cases.length, "quarantined_at IS NOT NULL");
  const rows = await db.query(`SELECT failures::json -> 0 ->> 'error' AS last_error FROM ${deliveries} WHERE quarantined_at IS NOT NULL ORDER BY id`);
  assert.deepEqual(rows.map((row) => row["last_error"]), cases.map(([, text]) => text));
});

test("reset forgets what became of messages", async (t) => {
  const { worker, client, record, send, left, db } = await shop(t, postgres);
  const running = worker().subscribe("s", ">", record("s"));
  await running.start();
  await send(...orders(0, 1));
  await left(0);
  await running.stop();
  const rows = async () => [await count(db, "sendoff.outbox_outcome"), await count(db, "sendoff.outbox_activity")];
  assert.deepEqual((await rows()).map(Boolean), [true, true]);
  await client.transaction((tx) => reset(tx));
  assert.deepEqual(await rows(), [0, 0]);
});

test("stop waits for running handlers, but only up to its limit", async (t) => {
  const { worker, record, send, applied, db, outbox, json } = await shop(t, postgres);
  let begun = 0;
  const running = worker().subscribe("s", ">", record("s", ({ id }) => (begun++, id === "m0" ? setTimeout(200) : new Promise(() => {}))));
  await running.start();
  await send(...orders(0, 2));
  await until("both run", () => begun === 2);
  await running.stop({ timeoutMs: 2000 });
  assert.deepEqual(await applied("s"), ["m0"]);
  assert.equal(await count(db, `${outbox} WHERE attempts = 0`), 1);
  assert.equal((await json("status")).lanes_leased, 0);
});

test("other topics go to the worker's target, also beside a worker without one", async (t) => {
  const { worker, record, send, applied, left } = await shop(t, postgres);
  const file = join(folder(t), "out.jsonl");
  await worker().subscribe("billing", "orders.>", record("billing")).start();
  await worker({ to: `file:${file}` }).subscribe("billing", "orders.>", record("billing")).start();
  await send({ topic: "orders.placed", id: "o" }, { topic: "users.added", id: "u" });
  await left(0);
  assert.deepEqual(await applied("billing"), ["o"]);
  assert.equal(JSON.parse(readFileSync(file, "utf8")).id, "u");
});

test("a worker runs with the roles that the manual names, and a relay's role makes its deliveries", async (t) => {
  const { db, record, send, applied, left, json, stops } = await shop(t, postgres);
  const [host, consumer, relay] = ["host", "consumer", "relay"].map((role) => `${new URL(db.url).pathname.slice(1)}_${role}`);
  await json("roles", "--apply", "--host", host, "--consumer", consumer, "--relay", relay);
  for (const role of [host, consumer, relay]) await db.query(`ALTER ROLE ${role} LOGIN PASSWORD '${role}'`);
  await db.query(`GRANT ALL ON effects, effects_n_seq TO ${consumer}`);
  const as = (role: string) => Object.assign(new URL(db.url), { username: role, password: role }).href;
  const pool = new pg.Pool({ connectionString: as(consumer) });
  const errors: unknown[] = [];
  const worker = new Worker<Connection>(pool, { store: as(host), binary, onError: (error) => errors.push(error) });
  const roles = [host, consumer, relay].join();
  stops.push(() => worker.stop().then(() => pool.end()).then(() => db.query(`DROP OWNED BY ${roles}; DROP ROLE ${roles}`)));
  await worker.subscribe("billing", ">", record("billing", () => assert.ok(errors.length > 0))).start();
  await send(...orders(0, 1));
  await left(0);
  assert.deepEqual(await applied("billing"), ["m0"]);
  await worker.stop();
  await send(...orders(1, 2));
  assert.match(await cli("relay", "--once", "--store", as(relay), "--to", "stdout:"), /"m1"/);
  await left(1, "subscriber = 'billing'");
});

test("a missing binary or store gives one clear error", async (t) => {
  const { worker } = await shop(t, postgres);
  const absent = worker({ binary: join(folder(t), "absent") }).schedule("s", { everyMs: 1000 }, () => {});
  const notFound = { code: "binary", message: /was not found; install sendoff-cli/ };
  await assert.rejects(absent.start(), notFound);
  await assert.rejects(absent.runTick("s", { at: new Date() }), notFound);
  const hidden = new Worker({ dialect: "postgres", execute: assert.fail, transaction: assert.fail }, { binary });
  await assert.rejects(hidden.subscribe("s", ">", () => {}).start(), { code: "relay", message: /no store is configured/ });
});

test("a binary of another protocol fails the start", async (t) => {
  const { worker } = await shop(t, postgres);
  const other = join(folder(t), "sendoff");
  // The real binary gets the line `start` with another version.
  writeFileSync(other, `#!/bin/sh\nhead -n 1 | sed 's/"protocol":6/"protocol":5/' | "${binary}" "$@"\n`, { mode: 0o755 });

  const refused = worker({ binary: other }).subscribe("s", ">", () => {});
  await assert.rejects(refused.start(), { code: "relay", message: /speaks protocol 5, .* speaks 6; install version/ });
});

test("a platform without a binary is named", async (t) => {
  const [platform, env] = [Object.getOwnPropertyDescriptor(process, "platform")!, process.env];
  t.after(() => void Object.assign(Object.defineProperty(process, "platform", platform), { env }));
  Object.assign(Object.defineProperty(process, "platform", { value: "freebsd" }), { env: { PATH: folder(t) } });
  const worker = new Worker({ dialect: "postgres", execute: assert.fail, transaction: assert.fail }, { store: "sqlite:shop.db" });
  await assert.rejects(worker.subscribe("s", ">", () => {}).start(), { code: "binary", message: /there is none for freebsd/ });
});
