// Every driver recovers from a restart of its database, with its default settings.

import assert from "node:assert/strict";
import { describe, mock, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { send, Worker } from "sendoff";
import { allDrivers } from "./drivers.ts";
import { startServer } from "./server.ts";
import { binary, cli, count, isFull, until } from "./support.ts";

process.env["SENDOFF_LOG_LEVEL"] ??= "off";
// Sequelize warns of every rollback on a closed connection.
mock.method(console, "warn", () => {});
const drivers = await allDrivers();

for (const dialect of ["postgres", "mysql"] as const) {
  describe(`a restart of ${dialect}`, { skip: !isFull && "runs in ./test full" }, () => {
    for (const driver of drivers.filter((one) => one.dialect === dialect)) {
      test(driver.name, async (t) => {
        const db = await startServer(dialect);
        const client = await driver.open(db.url);
        const worker = new Worker(client.pool, { store: db.url, binary, onError() {} });
        t.after(() => worker.stop().then(client.close).finally(db.drop));
        await cli("migrate", "--store", db.url);
        await db.query("CREATE TABLE effects (id text)");
        const [begun, restarted] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
        await worker.subscribe("s", ">", async (tx, { id }) => {
          await client.execute(tx, `INSERT INTO effects VALUES ('${id}')`);
          begun.resolve();
          await restarted.promise;
        }).start();
        await client.transaction((tx) => send(tx, { topic: "t", id: "before" }));
        await begun.promise;
        // These leave idle connections that the worker has never used.
        await Promise.all([1, 2, 3].map(() => client.transaction(() => setTimeout(50))));
        await db.restart();
        restarted.resolve();
        await cli("send", "--store", db.url, "--topic", "t", "--id", "after", "{}");
        await until("both are applied", async () => (await count(db, "effects")) >= 2 && worker.isReady);
        await worker.stop();
        assert.deepEqual(await db.query("SELECT id FROM effects ORDER BY id"), [{ id: "after" }, { id: "before" }]);
      });
    }
  });
}
