// A handler's transaction behaves like the application's others, and those keep working beside it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { admit, barrier, type Connection, handler, send as sendOne, Worker } from "sendoff";
import { delivery } from "sendoff/testing";
import { compile, failingUnless } from "./cases.ts";
import { allDrivers, drivers } from "./drivers.ts";
import { count, isFull, until } from "./support.ts";
import { orders, shop } from "./worker-support.ts";

/** Among this many admissions, at least one sweeps. */
const ADMISSIONS = 11;
const [postgres, mysql] = drivers;

for (const driver of [postgres, mysql]) {
  test(`${driver.dialect}: concurrent handlers at strict levels do not conflict`, async (t) => {
    const { worker, record, send, left, checkOnce, errors } = await shop(t, driver);
    const total = isFull ? 500 : 30;
    await worker()
      .subscribe("a", ">", record("a"), { isolation: "serializable" })
      .subscribe("b", ">", record("b"), { isolation: "repeatable read", batchMax: 5 })
      .start();
    await send(...orders(0, total));
    await left(0);
    for (const name of ["a", "b"]) await checkOnce(name, total);
    assert.deepEqual(errors, []);
  });

  test(`${driver.dialect}: a webhook sweeps after its commit, and survives a failed sweep`, async (t) => {
    const { db, client } = await shop(t, driver);
    const [inbox, old] = driver === postgres ? ["sendoff.inbox", "'2020-01-01'"] : ["sendoff_inbox", "1"];
    const hook = handler(client.pool, { consumer: "c" }, (tx, { id }) =>
      client.execute(tx, failingUnless(`EXISTS (SELECT 1 FROM ${inbox} WHERE source = 'old' AND id = '${id}')`)));
    async function post(from: number): Promise<void> {
      for (const message of orders(from, from + ADMISSIONS)) {
        await db.query(`INSERT INTO ${inbox} (consumer, source, id, handled_at) VALUES ('c', 'old', '${message.id}', ${old})`);
        assert.equal(await hook(...delivery(message)), 204);
      }
    }
    await post(0);
    assert.equal(await count(db, `${inbox} WHERE source = 'old' AND id = 'm0'`), 0);
    const log = t.mock.method(console, "error", () => {});
    await db.query(`DROP TABLE ${inbox}_retention`);
    await post(ADMISSIONS);
    assert.match(log.mock.calls[0].arguments[0], /deleting expired inbox records failed/);
  });
}

test("on MySQL, admit, send and ack fix no snapshot and block no other consumer", async (t) => {
  const { db, client } = await shop(t, mysql);
  await db.query("INSERT INTO sendoff_inbox (consumer, source, id, handled_at) VALUES ('c', 'old', '1', 1)");
  async function admitAll(tx: Connection, source: string): Promise<void> {
    for (let id = 0; id < ADMISSIONS; id++) await admit(tx, "c", source, id);
  }
  await client.transaction(async (tx) => {
    await admitAll(tx, "first");
    await sendOne(tx, { topic: "t" });
    await barrier.ack(tx, "b", "a");
    await client.transaction((other) => admitAll(other, "second"));
    await client.execute(tx, failingUnless("EXISTS (SELECT 1 FROM sendoff_inbox WHERE source = 'second')"));
  });
  assert.equal(await count(db, "sendoff_inbox"), 2 * ADMISSIONS);
});

for (const driver of await allDrivers()) {
  const { name, dialect } = driver;
  if (dialect === "sqlite") {
    test(`${name} on sqlite: a transaction that begins with a write can then read and write`, async (t) => {
      const { worker, client, left, db } = await shop(t, driver);
      await worker().subscribe("s", ">", () => {}, { transaction: false, isolation: "read committed" }).start();
      const total = isFull ? 300 : 30;
      for (let n = 0; n < total; n++) {
        const statements = ["DELETE FROM sendoff_outbox WHERE 0", "SELECT count(*) FROM effects", "INSERT INTO effects (id) VALUES ('a')"];
        const steps = [...statements.map((sql) => (tx: Connection) => client.execute(tx, sql)), (tx: Connection) => sendOne(tx, { topic: "t" })];
        await client.transaction(client.sync ? (tx) => steps.forEach((step) => step(tx)) : async (tx) => { for (const step of steps) await step(tx); });
        await setImmediate();
      }
      await left(0);
      assert.equal(await count(db, "effects"), total);
    });
    continue;
  }
  test(`${name} on ${dialect}: isolation covers a call, a give-up and drain, but not the connection's next user`, async (t) => {
    const { worker, client, db, send } = await shop(t, driver);
    await db.query("CREATE TABLE stock AS SELECT 1 AS id");
    const strict = compile(["expect serializable", "write a"], { dialect, db, client, retried: Promise.resolve(), background: [] });
    const one = worker().subscribe("s", ">", (_, { topic }, { transaction }) => (topic === "bad" ? assert.fail() : transaction(strict)), {
      transaction: false,
      isolation: "serializable",
      attemptsMax: 1,
      onGiveUp: strict,
    });
    await send({ topic: "good" });
    await one.drain();
    await one.start();
    for (const [n, topic] of ["good", "bad"].entries()) {
      await send({ topic });
      await until("it is applied", async () => (await count(db, "effects")) === n + 2);
    }
    await one.stop();
    await assert.rejects(async () => client.transaction(strict), dialect === "mysql" ? assert.AssertionError : /more than one row|Failed query/);
  });
}

test("a MySQL adapter that cannot set the level is refused", () => {
  const worker = new Worker({ dialect: "mysql", execute: assert.fail, transaction: (work: Function) => work({}) });
  assert.throws(() => worker.subscribe("seats", "t", () => {}, { isolation: "serializable" }), /seats sets isolation/);
});
