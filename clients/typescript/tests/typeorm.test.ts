// TypeORM has three kinds of handle. A handler must get the same ones in a test as in a worker.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { send, Worker } from "sendoff";
import type { DataSource } from "typeorm";
import { allDrivers } from "./drivers.ts";
import { binary, until } from "./support.ts";
import { shop } from "./worker-support.ts";

const insert = (id: string): string => `INSERT INTO effects (subscriber, id, k) VALUES ('billing', '${id}', '')`;

for (const driver of (await allDrivers()).filter(({ name }) => name === "TypeORM")) {
  describe(`TypeORM on ${driver.dialect}`, () => {
    for (const isNested of [true, false]) {
      test(`draining a QueryRunner ${isNested ? "inside" : "outside"} a transaction gives a handler its EntityManager`, async (t) => {
        const { client, send: sendNow, applied, stops } = await shop(t, driver);
        const source = client.pool as DataSource;
        const worker = new Worker(source).subscribe("billing", "orders.*", async (manager, { id, topic }) => {
          await manager.transaction((inner) => inner.query(insert(id)));
          await manager.queryRunner!.commitTransaction();
          await manager.queryRunner!.release();
          if (topic === "orders.placed") await send(manager, { topic: "orders.billed", id: "second" });
        });
        const mail = (db: DataSource): Promise<unknown> => db.transaction(() => db.manager.query(insert("mail")));
        worker.subscribe("mail", "orders.billed", mail, { transaction: false });
        await sendNow({ topic: "orders.placed", id: "first" });

        const runner = source.createQueryRunner();
        stops.push(() => runner.release());
        if (isNested) await runner.startTransaction();
        assert.equal(await worker.drain(runner), 3);
        if (isNested) await runner.rollbackTransaction();

        assert.deepEqual(await applied("billing"), isNested ? [] : ["first", "second", "mail"]);
      });
    }

    test("a worker on an EntityManager needs no store, and its handler can roll back a nested transaction", async (t) => {
      const { client, send: sendNow, applied, stops } = await shop(t, driver);
      const worker = new Worker((client.pool as DataSource).manager, { binary }).subscribe("billing", "t", async (manager) => {
        await assert.rejects(manager.transaction((inner) => inner.query(insert("undone")).then(() => assert.fail())));
        await manager.query(insert("kept"));
      });
      stops.push(() => worker.stop());

      await worker.start();
      await sendNow({ topic: "t" });
      await worker.drain();
      assert.deepEqual(await applied("billing"), ["kept"]);
    });

    test("entity subscribers hear of the rollback after a timeout", async (t) => {
      const { worker, client, send: sendNow } = await shop(t, driver);
      let rollbacks = 0;
      (client.pool as DataSource).subscribers.push({ afterTransactionRollback: () => void rollbacks++ });

      await worker().subscribe("billing", "t", (_, __, { signal }) => once(signal, "abort") as never, { timeoutMs: 1000, attemptsMax: 1 }).start();
      await sendNow({ topic: "t" });
      await until("the rollback is announced", () => rollbacks > 0);
    });
  });
}
