// A worker whose pooled connections refuse writes, as after a switchover, while new connections accept them.

import assert from "node:assert/strict";
import { describe, mock, test } from "node:test";
import { Worker } from "sendoff";
import { allDrivers, drivers } from "./drivers.ts";
import { startServer } from "./server.ts";
import { binary, cli, count, isFull, until } from "./support.ts";
import { shop } from "./worker-support.ts";

// Sequelize warns of every rollback on a closed connection.
mock.method(console, "warn", () => {});
const servers = (await allDrivers()).filter(({ dialect }) => dialect !== "sqlite");

describe("read-only connections", { skip: !isFull && "runs in ./test full" }, () => {
  for (const driver of servers) {
    test(`${driver.name} on ${driver.dialect}: they are discarded, and use no attempt`, async (t) => {
      const { db, client, worker, record, applied, left } = await shop(t, driver);
      const readOnly = driver.dialect === "postgres" ? "SET default_transaction_read_only = on" : "SET SESSION TRANSACTION READ ONLY";
      const once = { attemptsMax: 1 };
      const running = worker()
        .subscribe("plain", "plain", record("plain"), once)
        .subscribe("call", "call", (_, message, { transaction }) => transaction((tx) => record("call")(tx, message)), { ...once, transaction: false })
        .subscribe("own", "own", (_, message) => client.transaction((tx) => record("own")(tx, message)), { ...once, transaction: false });
      await running.start();

      for (const topic of ["plain", "call", "own"]) {
        await Promise.all([1, 2, 3].map(() => client.transaction((tx) => client.execute(tx, readOnly))));
        await cli("send", "--store", db.url, "--topic", topic, "--id", topic, "{}");
        await left(0, "quarantined_at IS NULL");
        assert.deepEqual(await applied(topic), [topic]);
      }
    });
  }

  for (const driver of drivers.slice(0, 2)) {
    test(`${driver.dialect}: a refusal by another database uses attempts`, async (t) => {
      const { worker, send, left } = await shop(t, driver);
      const refused = (): never => assert.fail("cannot execute INSERT in a read-only transaction");
      await send({ topic: "t" });
      await worker().subscribe("plain", "t", refused, { attemptsMax: 1 }).subscribe("call", "t", refused, { attemptsMax: 1, transaction: false }).start();
      await left(2, "quarantined_at IS NOT NULL");
    });
  }

  test("MySQL becomes read-only while a handler runs", async (t) => {
    const db = await startServer("mysql");
    await cli("migrate", "--store", db.url);
    await db.query("GRANT ALL ON test.* TO shop@localhost IDENTIFIED BY 'shop'");
    const client = await drivers[1].open(db.url.replace("root", "shop:shop"));
    const worker = new Worker(client.pool, { store: db.url, binary, onError: () => db.query("SET GLOBAL read_only = 0") });
    t.after(() => worker.stop().then(client.close).finally(db.drop));

    const attempts: number[] = [];
    await worker.subscribe("s", "t", async (_, __, { attempt }) => {
      if (attempts.push(attempt) < 3) await db.query("SET GLOBAL read_only = 1");
    }).start();
    await cli("send", "--store", db.url, "--topic", "t", "{}");
    await until("it is applied", async () => (await count(db, "sendoff_inbox")) === 1);
    assert.deepEqual(attempts, [1, 1, 1]);
  });
});
