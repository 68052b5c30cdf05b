// A message's status, as a real worker leaves it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { type Connection, messageStatus, Reject } from "sendoff";
import { allDrivers, drivers } from "./drivers.ts";
import { until } from "./support.ts";
import { shop } from "./worker-support.ts";

const UNKNOWN = { state: "unknown", attempts: 0, error: null, subscribers: [] };
const READ_ONLY = { postgres: "SET TRANSACTION READ ONLY", mysql: "START TRANSACTION READ ONLY", sqlite: "PRAGMA query_only = ON" };

for (const driver of await allDrivers()) {
  test(`${driver.name} on ${driver.dialect}: the status follows a message`, async (t) => {
    const { worker, client, send, left } = await shop(t, driver);
    const id = "crêpe ? 🎪";
    // MySQL converts the error to the connection's character set.
    const reason = `no address in ${driver.name.includes("Latin-1") ? "Tromsø" : "Łódź"}`;
    const status = async () => messageStatus(client.pool, id);

    await send({ topic: "t", id }, { topic: "t", id: 7, source: "other", delayMs: 3_600_000 });
    assert.deepEqual(await status(), { ...UNKNOWN, state: "waiting" });
    assert.equal((await messageStatus(client.pool, 7n, { source: "other" })).state, "delayed");
    for (const absent of [7, "", "a\0", "a\n", "\ud800", "x".repeat(100_000)]) assert.deepEqual(await messageStatus(client.pool, absent), UNKNOWN);
    await assert.rejects(async () => messageStatus(client.pool, undefined as never), { code: "invalid" });

    const running = worker().subscribe("billing", "t", () => {}).subscribe("email", "t", () => {
      throw new Reject(reason);
    });
    await running.start();
    await until("it is quarantined", async () => (await status()).state === "quarantined", 20);
    await left(0, "subscriber = 'billing'");
    await running.stop();

    const failed = { state: "quarantined", attempts: 1, error: `Reject: ${reason}` };
    const subscribers = [{ subscriber: "email", ...failed }, { subscriber: "billing", state: "handled", attempts: 1, error: null }];
    assert.deepEqual(await status(), { ...failed, subscribers });

    let inside: unknown;
    await client.transaction((tx: Connection) => {
      if (drivers.includes(driver)) client.execute(tx, READ_ONLY[driver.dialect]);
      inside = messageStatus(tx, id);
      return inside;
    });
    assert.deepEqual(client.sync ? inside : await inside, { ...failed, subscribers });
  });
}
