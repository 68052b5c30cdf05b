// Aborting messages, and letting quarantined ones expire.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { cancel, listMessages, messageDetails, messageStatus, Reject } from "sendoff";
import { reset } from "sendoff/testing";
import { type Client, drivers } from "./drivers.ts";
import { count, until } from "./support.ts";
import { shop } from "./worker-support.ts";

async function cancelAlone(client: Client, id: string, abort = true): Promise<unknown> {
  let wasCancelled: unknown;
  await client.transaction((tx) => (wasCancelled = cancel(tx, id, { abort })));
  return wasCancelled;
}

function reaches({ pool }: Client, id: string, state: string): Promise<void> {
  return until(`${id} is ${state}`, async () => (await messageStatus(pool, id)).state === state, 20);
}

describe("aborts", { concurrency: 3 }, () => {
  for (const driver of drivers) {
    test(`${driver.dialect}: a waiting or retrying message is skipped, and a running one gets its signal`, async (t) => {
      const { worker, client, send } = await shop(t, driver);
      const calls: string[] = [];
      await send({ topic: "t", id: "retrying", key: "k" }, { topic: "t", id: "waiting", key: "k" }, { topic: "t", id: "next", key: "k" });
      await send({ topic: "t", id: "fails" }, { topic: "t", id: "succeeds" });

      await worker().subscribe("jobs", "t", async (_, { id, key }, { signal, setResult }) => {
        calls.push(id);
        if (id === "retrying") throw new Error("down");
        if (key === null) await once(signal, "abort");
        if (id === "fails") signal.throwIfAborted();
        setResult(signal.reason?.code);
      }, { transaction: false, backoffFirstMs: 600_000 }).start();
      await reaches(client, "retrying", "retrying");
      await until("three have started", () => calls.length === 3, 20);

      const [retrying] = (await listMessages(client.pool, { subscriber: "jobs", state: "retrying" })).messages;
      assert.deepEqual([retrying.id, retrying.error, retrying.retryAt! > new Date()], ["retrying", "Error: down", true]);

      assert.deepEqual([await cancelAlone(client, "waiting", false), await cancelAlone(client, "unknown")], [false, false]);
      for (const id of ["waiting", "retrying", "fails", "succeeds"]) assert.equal(await cancelAlone(client, id), true);

      for (const [id, state] of Object.entries({ waiting: "skipped", retrying: "skipped", fails: "skipped", succeeds: "handled", next: "handled" })) {
        await reaches(client, id, state);
        const { cancelledAt, result } = (await messageDetails(client.pool, id))!;
        assert.deepEqual([cancelledAt !== null, result], [id !== "next", id === "succeeds" ? "cancelled" : null]);
      }
      assert.deepEqual(calls.toSorted(), ["fails", "next", "retrying", "succeeds"]);
      assert.equal(await cancelAlone(client, "next"), false);
    });

    test(`${driver.dialect}: drain skips an aborted message, which supersedes nothing`, async (t) => {
      const { worker, client, send, record, applied, db, deliveries } = await shop(t, driver);
      await send({ topic: "t", id: "older", key: "k" }, { topic: "t", id: "newer", key: "k" }, { topic: "t", id: "delayed", delayMs: 3_600_000 });
      await send({ topic: "t", id: "aborts" }, { topic: "t", id: "aborted" });
      for (const id of ["newer", "delayed"]) await cancelAlone(client, id);

      const work = record("jobs", ({ id }, tx) => id === "aborts" && cancel(tx, "aborted", { abort: true }));
      const testing = worker().subscribe("jobs", "t", work, { latest: true });
      assert.deepEqual([await testing.drain(), await testing.drain(), await applied("jobs")], [2, 0, ["older", "aborts"]]);

      const { messages } = await listMessages(client.pool, { subscriber: "jobs", state: "skipped" });
      assert.deepEqual(messages.map(({ id }) => id).toSorted(), ["aborted", "delayed", "newer"]);
      assert.ok(messages.every(({ cancelledAt, startedAt }) => cancelledAt && !startedAt));

      await reset(client.pool);
      assert.equal(await count(db, deliveries.replace("delivery", "abort")), 0);
    });

    test(`${driver.dialect}: drain keeps the result of a delayed message, also when another subscriber fails first`, async (t) => {
      const { worker, client, send, db, deliveries } = await shop(t, driver);
      await send({ topic: "t", id: "a", delayMs: 3_600_000 });
      // It came due a moment after it was sent.
      const moment = driver.dialect === "postgres" ? "interval '1 microsecond'" : "1";
      await db.query(`UPDATE ${deliveries.replace("_delivery", "")} SET due_at = created_at - ${moment}, created_at = created_at - 2 * ${moment}`);

      const testing = worker()
        .subscribe("first", "t", (_, __, { setResult }) => setResult(1))
        .subscribe("second", "t", (_, __, { attempt }) => assert.equal(attempt, 2));
      await assert.rejects(testing.drain(), assert.AssertionError);
      await testing.drain(client.pool, { attempt: 2 });

      const { result, dueAt } = (await messageDetails(client.pool, "a"))!;
      assert.deepEqual([result, dueAt instanceof Date], [1, true]);

      await reset(client.pool);
      assert.equal(await count(db, deliveries.replace("delivery", "result")), 0);
    });

    test(`${driver.dialect}: a quarantined message expires, and frees its key`, async (t) => {
      const { worker, client, send } = await shop(t, driver);
      await send({ topic: "t", id: "bad", key: "k" }, { topic: "t", id: "good", key: "k" });

      await worker().subscribe("jobs", "t", (_, { id }) => {
        if (id === "bad") throw new Reject("never");
      }, { discardAfterMs: 1000 }).start();

      await reaches(client, "good", "handled");
      assert.equal((await messageDetails(client.pool, "bad"))?.state, "discarded");
    });
  }

  // On SQLite, the abort would wait for the handlers' write lock.
  for (const driver of drivers.filter(({ dialect }) => dialect !== "sqlite")) {
    test(`${driver.dialect}: in a shared transaction, only the aborted messages get the signal`, async (t) => {
      const { worker, client, send } = await shop(t, driver);
      const ids = ["a", "b", "c"];
      const seen = new Map<string, { tx: unknown; signal: AbortSignal }>();
      let spared: string | undefined;
      await send(...ids.map((id) => ({ topic: "t", id })));

      await worker({ concurrency: 1 }).subscribe("jobs", "t", async (tx, { id }, { signal, setResult }) => {
        seen.set(id, { tx, signal });
        if (id !== spared && !signal.aborted) await once(signal, "abort");
        setResult(id);
      }, { batchMax: 3 }).start();
      await until("one has started", () => seen.size === 1, 20);

      // Messages without a key run in any order.
      const [running] = seen.keys();
      const [unstarted, other] = ids.filter((id) => id !== running);
      spared = other;
      for (const id of [unstarted, running]) await cancelAlone(client, id);
      for (const id of ids) await reaches(client, id, "handled");

      assert.equal(new Set([...seen.values()].map(({ tx }) => tx)).size, 1);
      assert.deepEqual([running, unstarted, spared].map((id) => seen.get(id)!.signal.aborted), [true, true, false]);
      for (const id of ids) assert.equal((await messageDetails(client.pool, id))?.result, id);
    });
  }
});
