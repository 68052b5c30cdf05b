// Workers in processes that are killed, replaced and replicated.

import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { drivers } from "./drivers.ts";
import { count, isFull, until } from "./support.ts";
import { orders, shop } from "./worker-support.ts";

const APPLICATION = fileURLToPath(new URL("worker-app.ts", import.meta.url));
// The default run has the kills of the example shop.
const FULL = { skip: !isFull && "runs in ./test full" };

type Shop = Awaited<ReturnType<typeof shop>>;

async function end(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (child.kill(signal)) await once(child, "close");
}

function launch({ db, stops }: Shop, names: string[], env = {}): ChildProcess {
  // The relay inherits standard error, so `close` comes once both have ended.
  const child = spawn(process.execPath, ["--no-warnings", APPLICATION, db.url, ...names], { env: { ...process.env, ...env } });
  child.stderr.pipe(process.stderr);
  stops.push(() => end(child, "SIGKILL"));
  return child;
}

async function start(...given: Parameters<typeof launch>): Promise<ChildProcess & { relay: number }> {
  const child = launch(...given);
  const [pid] = await once(child.stdout!, "data", { signal: AbortSignal.timeout(120_000) });
  return Object.assign(child, { relay: Number(String(pid)) });
}

for (const driver of drivers) {
  describe(driver.dialect, { ...FULL, concurrency: true }, () => {
    test("kills of either process lose and repeat nothing, and the relay ends with its parent", async (t) => {
      const state = await shop(t, driver);
      const { db, send, left, json, checkOnce } = state;
      const progress = async (effects: number) => until("it makes progress", async () => (await count(db, "effects")) >= effects);
      let application = await start(state, ["a", "b"]);
      await send(...orders(0, 200));
      await progress(20);
      await end(application, "SIGKILL");
      assert.equal((await json("status")).lanes_leased, 0);

      await send(...orders(200, 400));
      application = await start(state, ["a", "b"]);
      await progress(410);
      process.kill(application.relay, "SIGKILL");
      await left(0);
      await checkOnce("a", 400);
      await checkOnce("b", 400);
    });

    test("a message that kills both processes is quarantined, alone", async (t) => {
      const state = await shop(t, driver);
      const { db, outbox, send, left, json, checkOnce } = state;
      await send(...orders(0, 20), { topic: "orders.fatal", id: "fatal", key: "fatal" }, ...orders(20, 40));
      let [starts, application] = [1, launch(state, ["a"])];
      await until("it is quarantined", async () => {
        if (application.signalCode) [starts, application] = [starts + 1, launch(state, ["a"])];
        return (await count(db, `${outbox} WHERE quarantined_at IS NOT NULL`)) > 0;
      });
      await left(1);
      await checkOnce("a", 40);
      assert.ok(starts <= 6, `${starts} starts`);
      const [message] = (await json("messages", "list", "--state", "quarantined")).messages;
      assert.deepEqual([message.id, message.last_error], ["fatal", "the process kept dying while it handled this message"]);
    });

    test("a rolling deploy that adds one subscriber and removes another loses nothing", async (t) => {
      const state = await shop(t, driver);
      const { db, outbox, send, left, json, applied, checkOnce } = state;
      const old = await start(state, ["kept", "removed"]);
      const next = await start(state, ["kept", "added"]);
      await send(...orders(0, 100));
      await left(0);
      await end(old, "SIGTERM");
      assert.equal(old.exitCode, 0);
      await send(...orders(100, 120));
      await left(0, "subscriber <> 'removed'");
      await checkOnce("kept", 120);
      await checkOnce("added", 120);
      assert.equal((await applied("removed")).length + (await count(db, outbox)), 120);

      // The deploy is rolled back.
      await end(next, "SIGTERM");
      await start(state, ["kept", "removed"]);
      await left(0);
      await checkOnce("removed", 120);
      await json("subscribers", "remove", "added");
      await send(...orders(120, 121));
      await left(0);
      await checkOnce("kept", 121);
    });
  });
}

test("a busy worker stops at every signal", async (t) => {
  const state = await shop(t, drivers[0]);
  const { db, deliveries, worker, record, send, left, checkOnce } = state;
  const total = isFull ? 2000 : 100;
  for (let sent = 0; sent < total; sent += 100) {
    const application = await start(state, ["a"]);
    await send(...orders(sent, sent + 100));
    await until("it is busy", async () => (await count(db, "effects")) >= sent + 10, 5);

    application.kill("SIGTERM");
    assert.deepEqual(await once(application, "close", { signal: AbortSignal.timeout(120_000) }), [0, null]);
    assert.equal(await count(db, `${deliveries} WHERE worker IS NOT NULL OR attempts > 0 OR suspicion > 0`), 0);
  }

  await worker().subscribe("a", "orders.>", record("a")).start();
  await left(0);
  await checkOnce("a", total);
});

test("a normal exit is not a crash", FULL, async (t) => {
  const state = await shop(t, drivers[0]);
  await state.send({ topic: "orders.interrupted" });
  // Eight crashes would quarantine the message, and the last process would not exit.
  for (let exits = 0; exits < 9; exits++) await once(launch(state, ["a"]), "close", { signal: AbortSignal.timeout(120_000) });
  assert.equal(await count(state.db, `${state.outbox} WHERE attempts = 0 AND quarantined_at IS NULL`), 1);
});

test("a message whose handler calls process.exit is quarantined", FULL, async (t) => {
  const state = await shop(t, drivers[0]);
  await state.send({ topic: "orders.exit" });
  let application = launch(state, ["a"]);
  await until("it is quarantined", async () => {
    if (application.exitCode === 0) application = launch(state, ["a"]);
    return (await count(state.db, `${state.outbox} WHERE quarantined_at IS NOT NULL`)) === 1;
  });
});

test("the replicas of a cluster share the work", FULL, async (t) => {
  const state = await shop(t, drivers[0]);
  const { db, send, left } = state;
  await start(state, ["a"], { REPLICAS: "2" });
  let sent = 0;
  await until("both have handled messages", async () => {
    await send(...orders(sent, (sent += 10)).map((message) => ({ ...message, key: message.id })));
    return (await count(db, "(SELECT DISTINCT pid FROM effects) AS pids")) === 2;
  });
  await left(0);
  assert.equal(await count(db, "effects"), sent);
});
