// `drain` beside the started worker, as after NestJS's `app.init()`.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { setImmediate, setTimeout } from "node:timers/promises";
import { type Connection, messageStatus, Reject, send } from "sendoff";
import { reset, sent } from "sendoff/testing";
import { allDrivers, type Client, drivers } from "./drivers.ts";
import { isFull, until } from "./support.ts";
import { lastRelay, shop } from "./worker-support.ts";

const HOUR_MS = 3_600_000;

function reaches({ pool }: Client, id: string, state: string): Promise<void> {
  return until(`${id} is ${state}`, async () => (await messageStatus(pool, id)).state === state, 20);
}

async function rolledBack(client: Client, work: (tx: Connection) => Promise<unknown>): Promise<void> {
  if (client.sync) {
    client.execute(client.pool, "BEGIN IMMEDIATE");
    await work(client.pool).finally(() => client.execute(client.pool, "ROLLBACK"));
    return;
  }
  await assert.rejects(client.transaction((tx) => work(tx).then(() => assert.fail("roll back"))) as Promise<void>, /roll back/);
}

for (const driver of isFull ? await allDrivers() : drivers.slice(2)) {
  test(`${driver.name} on ${driver.dialect}: it waits for the worker, and throws its errors`, async (t) => {
    const { worker, client, record, applied, send: commit } = await shop(t, driver);
    const taken = Promise.withResolvers<void>();
    const declined = new Reject("declined");
    const started = worker()
      .subscribe("billing", "t", record("billing"))
      .subscribe("declining", "bad", () => setTimeout(50).then(() => Promise.reject(declined)), { transaction: false })
      .subscribe("slow", "slow", async (_, __, { transaction }) => {
        taken.resolve();
        await setTimeout(100);
        await transaction((tx) => send(tx as Connection, { topic: "t", id: "first" }));
      }, { transaction: false });

    await commit({ topic: "slow" }, { topic: "t", id: "delayed", delayMs: HOUR_MS });
    await started.start();
    await taken.promise;
    assert.deepEqual([await started.drain(), await applied("billing")], [2, ["first"]]);
    assert.equal(await started.drain(client.pool, { advanceMs: HOUR_MS }), 1);

    for (const id of ["early", "late"]) {
      await commit({ topic: "bad", id });
      if (id === "early") await reaches(client, id, "quarantined");
      await assert.rejects(started.drain(), (error) => error === declined);
    }
    assert.equal(await started.drain(), 0);

    await rolledBack(client, async (tx) => {
      await send(tx, { topic: "t", id: "inside" });
      assert.equal(await started.drain(tx), 1);
      assert.equal((await messageStatus(tx, "inside")).state, "handled");
    });
    assert.deepEqual(await applied("billing"), ["first", "delayed"]);
  });
}

describe("beside a started worker", { skip: !isFull && "runs in ./test full" }, () => {
  for (const driver of drivers.slice(0, 2)) {
    test(`${driver.dialect}: an open transaction repeats nothing and blocks nothing`, async (t) => {
      const { worker, client, send: commit } = await shop(t, driver);
      const calls: string[] = [];
      const started = worker().subscribe("email", "t", (_, { id }) => calls.push(id), { transaction: false });
      await commit({ topic: "t", id: "before" });

      await rolledBack(client, async (tx) => {
        if (driver.dialect === "postgres") await client.execute(tx, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ");
        assert.equal((await sent(tx)).length, 1);
        await started.start();
        await send(tx, { topic: "t", id: "inside" });
        assert.equal(await started.drain(tx), 2);

        await commit({ topic: "t", id: "after" });
        await reaches(client, "after", "handled");
      });
      assert.deepEqual(calls, ["before", "inside", "after"]);
    });
  }

  test("it says when the worker cannot finish", async (t) => {
    const { worker, client, send: commit } = await shop(t, drivers[2]);
    const started = worker().subscribe("email", "t", (_, __, { signal }) => once(signal, "abort"), { transaction: false, timeoutMs: HOUR_MS });
    await started.start();
    await commit({ topic: "t", id: "hangs" });
    await reaches(client, "hangs", "running");

    await rolledBack(client, (tx) => assert.rejects(started.drain(tx), /commit before drain/));

    t.mock.timers.enable({ apis: ["setTimeout"] });
    const timedOut = assert.rejects(started.drain(), { code: "busy" });
    await setImmediate();
    t.mock.timers.tick(60_000);
    t.mock.timers.reset();
    await timedOut;

    await Promise.all([assert.rejects(started.drain(), { code: "stopped" }), setImmediate().then(() => started.stop({ timeoutMs: 0 }))]);
  });

  test("it outlasts a restart of the relay and waitMs, but does not wait for a retry", async (t) => {
    const { worker, record, applied, send: commit } = await shop(t, drivers[0]);
    const index = record("index", ({ id }) => assert.notEqual(id, "bad"));
    const started = worker().subscribe("index", "*", index, { latest: true, waitMs: 1000, backoffFirstMs: HOUR_MS });
    await started.start();

    lastRelay().kill("SIGKILL");
    await commit({ topic: "t", key: "k", id: "old" }, { topic: "t", key: "k", id: "new" });
    assert.deepEqual([await started.drain(), await applied("index")], [1, ["new"]]);

    await commit({ topic: "t", key: "k", id: "bad" }, { topic: "u", key: "k" });
    await assert.rejects(started.drain(), { actual: "bad" });
    assert.equal(await started.drain(), 0);
  });

  test("it waits for a start that is under way, and a reset drops a kept error", async (t) => {
    const { worker, client, send: commit } = await shop(t, drivers[2]);
    const started = worker().subscribe("billing", "t", () => assert.fail(), { attemptsMax: 1 });
    void started.start();
    assert.deepEqual([await started.drain(), started.isReady], [0, true]);

    await commit({ topic: "t", id: "bad" });
    await reaches(client, "bad", "quarantined");
    await reset(client.pool);
    assert.equal(await started.drain(), 0);
  });
});
