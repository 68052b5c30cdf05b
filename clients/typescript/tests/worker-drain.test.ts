// Runs subscribers without a relay, as an application's tests do.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import mysql from "mysql2/promise";
import { barrier, type Connection, type Delivery, messageStatus, migrate, send, Worker } from "sendoff";
import { drivers } from "./drivers.ts";
import { count, isFull } from "./support.ts";
import { orders, recordingLogger, shop } from "./worker-support.ts";

const more = isFull ? (await import("./more-drivers.ts")).drivers : [];
const DEADLINE = { continueWith: "done", deadlineMs: 60_000, onDeadline: "continue" } as const;

for (const driver of [...drivers, ...more]) {
  describe(`${driver.name} on ${driver.dialect}`, () => {
    test("it runs until nothing is left, and throws a handler's error", async (t) => {
      const { worker, client, record, send: sendNow, applied, db, outbox } = await shop(t, driver);
      let isBroken = true;
      const { logger, lines } = recordingLogger();
      const draining = worker({ logger })
        .subscribe("billing", "orders.*", record("billing", ({ id }, tx) => send(tx, { topic: "billed", id: `b-${id}` })))
        .subscribe("email", "billed", record("email", () => assert.ok(!isBroken, "broken")));
      await sendNow(...orders(0, 2), { topic: "unwanted" });
      await assert.rejects(draining.drain(), /broken/);
      assert.deepEqual(await applied("email"), []);
      isBroken = false;
      assert.equal(await draining.drain(), 2);
      assert.deepEqual([await applied("billing"), await applied("email")], [["m0", "m1"], ["b-m0", "b-m1"]]);
      assert.equal(await count(db, outbox), 1);
      assert.deepEqual((await messageStatus(client.pool, "m0")).subscribers, [{ subscriber: "billing", state: "handled", attempts: 1, error: null }]);

      // With a target, the topic is no mistake.
      await worker({ logger, to: "stdout:" }).drain();
      assert.deepEqual(lines, [{ level: "warn", message: 'drain leaves messages in the outbox, because no subscriber takes their topics: "unwanted"' }]);
    });

    test("time passes in order, so a delayed answer comes before its barrier's deadline", async (t) => {
      const { worker, client, record, send: sendNow } = await shop(t, driver);
      const done: string[] = [];
      const draining = worker()
        .subscribe("answer", "answer", record("answer", (_, tx) => barrier.ack(tx, "answered", "a")))
        .subscribe("done", "done", record("done", (message) => done.push(message.json<{ reason: string }>().reason)));
      for (const id of ["answered", "late"]) await client.transaction((tx) => barrier.create(tx, id, ["a"], DEADLINE));
      await sendNow({ topic: "answer", delayMs: 50_000 });
      assert.equal(await draining.drain(), 0);
      assert.equal(await draining.drain(client.pool, { advanceMs: 70_000 }), 3);
      assert.deepEqual(done, ["all", "deadline"]);
    });

    test("it works inside a transaction that is rolled back", async (t) => {
      const { worker, client, record, db, outbox } = await shop(t, driver);
      // Drizzle has no method to commit, and a statement is deferred only in a transaction that Sendoff began.
      const commit = (_: Delivery, tx: Connection) => driver.name.startsWith("Drizzle") || client.commits?.[0](tx);
      const draining = worker().subscribe("billing", "orders.*", record("billing", commit));
      async function within(tx: Connection): Promise<void> {
        await send(tx, { topic: "orders.placed" });
        assert.equal(await draining.drain(tx), 1);
        throw new Error("roll back");
      }
      if (client.sync) {
        client.execute(client.pool, "BEGIN");
        await assert.rejects(within(client.pool).finally(() => client.execute(client.pool, "ROLLBACK")), /roll back/);
      } else {
        await assert.rejects(client.transaction(within) as Promise<void>, /roll back/);
      }
      assert.deepEqual([await count(db, "effects"), await count(db, outbox)], [0, 0]);
    });
  });
}

test("mysql2's nestTables does not affect a drain", { skip: !isFull && "runs in ./test full" }, async (t) => {
  const { db, send: sendNow, stops } = await shop(t, drivers[1]);
  const pool = mysql.createPool({ uri: db.url, nestTables: true });
  const knex = (await import("knex")).default({ client: "mysql2", connection: { uri: db.url, nestTables: "_" } as object });
  stops.push(() => pool.end(), () => knex.destroy());

  for (const database of [pool, knex]) {
    await sendNow({ topic: "t" });
    assert.equal(await new Worker(database).subscribe("s", "t", () => {}).drain(), 1);
  }
});

for (const driver of drivers.slice(0, 2)) {
  test(`${driver.dialect}: a role that cannot record outcomes can drain`, { skip: !isFull && "runs in ./test full" }, async (t) => {
    const { db, client, send: sendNow } = await shop(t, driver);
    const isPostgres = driver.dialect === "postgres";
    const url = new URL(db.url);
    url.username = url.pathname.slice(1);
    url.password = "secret";
    const role = isPostgres ? url.username : `${url.username}@'127.0.0.1'`;

    await db.query(`CREATE USER ${role} ${isPostgres ? "PASSWORD" : "IDENTIFIED BY"} 'secret'`);
    const objects = isPostgres ? ["SCHEMA sendoff", "ALL FUNCTIONS IN SCHEMA sendoff", "sendoff.outbox", "sendoff.inbox"] : ["sendoff_outbox", "sendoff_inbox"];
    for (const object of objects) await db.query(`GRANT ALL ON ${object} TO ${role}`);

    const limited = await driver.open(url.href);
    try {
      await sendNow({ topic: "t", id: "m" });
      assert.equal(await new Worker(limited.pool).subscribe("s", "t", () => {}).drain(), 1);
      assert.equal((await messageStatus(client.pool, "m")).state, "unknown");
    } finally {
      await limited.close();
      if (isPostgres) await db.query(`DROP OWNED BY ${role}`);
      await db.query(`DROP USER ${role}`);
    }
  });
}

test("handlers that send in a loop are reported", async (t) => {
  const { worker, send: sendNow } = await shop(t, drivers[2]);
  await sendNow({ topic: "again" });
  await assert.rejects(worker().subscribe("s", "again", (tx) => void send(tx, { topic: "again" })).drain(), { code: "endless" });
});

test("a barrier completes on PGlite, inside a transaction", { skip: !isFull && "runs in ./test full" }, async (t) => {
  const { PGlite } = await import("@electric-sql/pglite");
  const db = await PGlite.create();
  t.after(() => db.close());
  await migrate(db);
  const worker = new Worker(db).subscribe("answer", "answer", (tx) => barrier.ack(tx, "b", "a")).subscribe("done", "done", () => {});
  await db.transaction(async (tx) => {
    await barrier.create(tx, "b", ["a"], DEADLINE);
    await send(tx, { topic: "answer" });
    assert.equal(await worker.drain(tx), 2);
    await tx.rollback();
  });
  assert.equal(await worker.drain(), 0);
});

for (const driver of drivers.filter(({ dialect }) => dialect !== "sqlite")) {
  test(`${driver.name}: a handler that rolls back and throws is not rejected on the test's own connection`, async (t) => {
    const { worker, client, send: sendNow } = await shop(t, driver);
    const draining = worker().subscribe("billing", "t", async (tx) => {
      await client.execute(tx, "ROLLBACK");
      throw new Error("on purpose");
    });

    await sendNow({ topic: "t" });
    await assert.rejects(async () => client.transaction((tx) => draining.drain(tx)), { message: "on purpose" });
  });
}
