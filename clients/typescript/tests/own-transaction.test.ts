// Sends for code that has no transaction.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { send, sendInOwnTransaction } from "sendoff";
import { sent } from "sendoff/testing";
import { allDrivers } from "./drivers.ts";
import { count } from "./support.ts";
import { shop } from "./worker-support.ts";

const drivers = await allDrivers();

describe("sendInOwnTransaction", { concurrency: 4 }, () => {
  for (const driver of drivers) {
    test(`${driver.name} on ${driver.dialect}: it commits its own transaction, and never the caller's`, async (t) => {
      const { client, db, outbox } = await shop(t, driver);
      const sendAlone = async (id: string, database = client.pool) => sendInOwnTransaction(database, { topic: "t", id });
      await assert.rejects(async () => send(client.pool, { topic: "t" }), { code: "no_transaction", message: /sendInOwnTransaction/ });
      assert.deepEqual(await Promise.all([sendAlone("a"), sendAlone("b")]), ["a", "b"]);
      assert.equal(await count(db, outbox), 2);
      await assert.rejects(sendAlone("a"), /duplicate|unique/i);
      await assert.rejects(sendAlone(""), { code: "invalid" });

      const answers: Promise<string>[] = [];
      await assert.rejects(async () => client.transaction((tx) => {
        const written = client.execute(tx, "INSERT INTO effects (id) VALUES ('caller')");
        const ask = () => answers.push(...[tx, client.pool].map((database) => sendAlone("c", database).catch(({ code }) => code)));
        const fail = () => assert.fail("roll back");
        return client.sync ? (ask(), fail()) : Promise.resolve(written).then(ask).then(() => Promise.all(answers)).then(fail);
      }), /roll back/);
      // On SQLite, the caller has the only connection.
      const isRefused = driver.dialect === "sqlite";
      assert.equal(await answers[0], "invalid");
      assert.match(await answers[1], isRefused ? /^(invalid|timeout)$/ : /^c$/);

      await sendAlone("d");
      assert.deepEqual((await sent(client.pool)).map(({ id }) => id).sort(), isRefused ? ["a", "b", "d"] : ["a", "b", "c", "d"]);
      assert.equal(await count(db, "effects"), 0);
    });
  }
});
