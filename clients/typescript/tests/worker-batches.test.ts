// Batches, and acknowledging by hand in a handler.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { barrier, cancel, type Connection, Reject, send } from "sendoff";
import { allDrivers, drivers } from "./drivers.ts";
import { cli, count, until } from "./support.ts";
import { shop } from "./worker-support.ts";

const rows = (...ids: string[]) => ids.map((id) => ({ topic: "row", id, key: "k" }));
const all = await allDrivers();
const postgres = drivers.find(({ dialect }) => dialect === "postgres")!;

describe("batches", { concurrency: 3 }, () => {
  for (const driver of all) {
    for (const mode of ["start", "drain"] as const) {
      test(`${driver.name}, ${driver.dialect}, ${mode}: a batch grows, nests and finishes with its failures`, async (t) => {
        const { worker, client, record, applied, left } = await shop(t, driver);
        const steps: Record<string, (tx: Connection, batch: string) => unknown> = {
          grows: (tx, batch) => barrier.add(tx, batch, rows("nests")),
          nests: (tx, parent) => barrier.fanOut(tx, { id: "child", parent, messages: rows("late", "cancels") }),
          late: (tx) => barrier.ack(tx, "cancelled", "skipped"),
          cancels: (tx) => cancel(tx, "delayed"),
          rejects: () => { throw new Reject("never"); },
        };
        await client.transaction((tx) => barrier.fanOut(tx, { id: "cancelled", messages: rows("skipped") }));
        await client.transaction((tx) => barrier.cancel(tx, "cancelled"));
        const messages = [...rows("rejects", "grows"), { topic: "row", id: "delayed", delayMs: 3_600_000 }, { topic: "call", id: "call" }];
        await client.transaction((tx) => barrier.fanOut(tx, { id: "b", continueWith: "done", messages }));
        await worker()
          .subscribe("rows", "row", (tx, message, { batch, setResult }) => {
            setResult([message.id, "it's é"]);
            return record("rows", () => steps[message.id]?.(tx as Connection, batch!))(tx as Connection, message);
          }, { attemptsMax: 1 })
          .subscribe("calls", "call", (_, __, { setResult }) => {
            // These are dropped, and do not fail the handler.
            setResult("x".repeat(8192));
            setResult({ toJSON: () => assert.fail("not JSON") });
            setResult(7);
          }, { transaction: false })
          .subscribe("report", "done", record("report"))[mode]();
        await until("it has continued", async () => (await applied("report")).length === 1);
        await left(mode === "start" ? 1 : 0);
        assert.deepEqual(await applied("rows"), ["grows", "nests", "late", "cancels"]);
        assert.deepEqual((await barrier.results(client.pool, "b")).map(({ member, error, result }) => [member, error, result]), [
          ["call", null, 7],
          ["child", null, { reason: "all", failed: 0, missing: 0 }],
          ["delayed", "cancelled", null],
          ["grows", null, ["grows", "it's é"]],
          ["nests", null, ["nests", "it's é"]],
          ["rejects", "permanent: Reject: never", null],
        ]);
      });
    }
  }

  for (const driver of all) {
    test(`${driver.name}, ${driver.dialect}: a repeated id writes nothing, unless it is left out`, async (t) => {
      const { worker, client, record, applied } = await shop(t, driver);
      await client.transaction((tx) => barrier.fanOut(tx, { id: "b", messages: rows("a"), answeredBy: "row.>" }));
      let result: unknown;
      await client.transaction((tx) => (result = barrier.addOnce(tx, "b", rows("a", "b", "b"))));
      assert.deepEqual(await result, ["b"]);
      const long = [...rows("c"), ...Array.from({ length: drivers.includes(driver) ? 5000 : 1 }, () => ({ topic: "row" })), ...rows("a")];
      const refused = [(tx: Connection) => barrier.add(tx, "b", rows("c", "a")), (tx: Connection) => barrier.fanOut(tx, { id: "c", messages: long })];
      for (const call of driver.dialect === "postgres" ? [] : refused) {
        await client.transaction((tx) => {
          try {
            return (result = (call(tx) as Promise<unknown>).catch(String));
          } catch (thrown) {
            return (result = thrown);
          }
        });
        assert.match(String(await result), /duplicate|unique/i);
      }
      await client.transaction((tx) => barrier.fanOut(tx, { id: "c", messages: rows("c") }));
      await worker().subscribe("rows", "row", record("rows")).drain();
      assert.deepEqual(await applied("rows"), ["a", "b", "c"]);
      for (const id of ["b", "c"]) assert.equal((await barrier.status(client.pool, id))?.reason, "all");
    });
  }

  test("an abort signals the handlers, and leaves their transactions open", async (t) => {
    const { worker, client, record, applied, left } = await shop(t, postgres);
    await client.transaction((tx) => barrier.fanOut(tx, { id: "b", messages: [...rows("commits", "waits"), { topic: "row", id: "throws" }] }));
    let started = 0;
    await worker().subscribe("rows", "row", async (tx, message, { signal }) => {
      started++;
      await once(signal, "abort");
      if (message.id === "throws") signal.throwIfAborted();
      await record("rows")(tx as Connection, message);
    }, { attemptsMax: 1 }).start();
    await until("both have started", async () => started === 2);
    await client.transaction((tx) => barrier.cancel(tx, "b", { abort: true }));
    await left(0);
    assert.deepEqual([started, await applied("rows")], [2, ["commits"]]);
  });

  for (const driver of drivers) {
    test(`${driver.dialect}: drain runs a forwarded message of a batch that is cancelled after its end`, async (t) => {
      const { worker, client, record, applied } = await shop(t, driver);
      const later = { topic: "row", delayMs: 3_600_000 };
      await client.transaction((tx) => barrier.fanOut(tx, { id: "b", atLeast: 1, continueWith: "done", messages: [...rows("a"), later] }));
      await client.transaction((tx) => send(tx, { ...later, id: "copy", headers: { "sendoff-batch": "b" } }));
      await worker()
        .subscribe("rows", "row", record("rows"))
        .subscribe("report", "done", (tx) => barrier.cancel(tx as Connection, "b"))
        .drain(client.pool, { advanceMs: 7_200_000 });
      assert.deepEqual(await applied("rows"), ["a", "copy"]);
      const late = (await barrier.results(client.pool, "b")).flatMap((result) => result.late ?? []);
      assert.deepEqual(late, [{ status: "failed", error: "cancelled", result: null }]);
    });

    test(`${driver.dialect}: only the continuation has a barrier's headers`, async (t) => {
      const { worker, client } = await shop(t, driver);
      const options = { continueWith: "done", headers: { tenant: "it's é", "Content-Type": "text/plain" } };
      await client.transaction((tx) => barrier.fanOut(tx, { id: "batch", messages: rows("a"), ...options }));
      await client.transaction((tx) => barrier.create(tx, "empty", [], options));

      const seen: Record<string, unknown> = {};
      await worker().subscribe("all", ["row", "done"], (_, { key, headers }) => void (seen[key!] = [headers["tenant"], headers["content-type"]])).start();
      await until("both have continued", () => Object.keys(seen).length === 3, 20);
      assert.deepEqual(seen, { k: [undefined, undefined], batch: ["it's é", "application/json"], empty: ["it's é", "application/json"] });
    });

    test(`${driver.dialect}: addOnce sorts its ids, but keeps the order of a key`, async (t) => {
      const { worker, client, record, applied } = await shop(t, driver);
      await client.transaction((tx) => barrier.fanOut(tx, { id: "b", sealed: false, messages: [] }));
      await client.transaction((tx) => barrier.addOnce(tx, "b", [...rows("4", "3"), { topic: "row", id: "2" }, { topic: "row", id: "1" }]));
      await worker().subscribe("rows", "row", record("rows")).drain();
      assert.deepEqual(await applied("rows"), ["1", "2", "4", "3"]);
    });

    test(`${driver.dialect}: a long list is whole, and a bad one writes nothing`, async (t) => {
      const { client, db, json, outbox } = await shop(t, driver);
      const fanOut = async (batch: barrier.Batch) => client.transaction((tx) => barrier.fanOut(tx, batch));
      const many = (length: number) => Array.from({ length }, () => ({ topic: "row" }));
      for (const size of [1000, 1001]) {
        await fanOut({ id: size, messages: many(size), atLeast: size });
        await assert.rejects(fanOut({ id: size, messages: many(1) }), { code: "conflict" });
        await cli("worker", "--run-tasks", "--store", db.url);
        const { total, sealed } = await json("barrier", "status", String(size));
        assert.deepEqual([total, sealed], [size, true]);
      }
      await assert.rejects(fanOut({ id: 1000, messages: rows("a") }), { code: "conflict" });
      await assert.rejects(fanOut({ id: "b", messages: rows("a", "a") }), { code: "duplicate_name" });
      await assert.rejects(fanOut({ id: "b", messages: many(1_000_001) }), { code: "too_large" });
      assert.equal(await count(db, outbox), 2001);
    });

    test(`${driver.dialect}: drain skips the descendants of a cancelled batch`, async (t) => {
      const { worker, client, record } = await shop(t, driver);
      for (const [id, parent] of [["a", undefined], ["b", "a"], ["c", "b"]] as const) {
        await client.transaction((tx) => barrier.fanOut(tx, { id, parent, messages: rows(`${id}1`) }));
      }
      await client.transaction((tx) => barrier.cancel(tx, "a"));
      assert.equal(await worker().subscribe("rows", "row", record("rows")).drain(), 0);
      assert.deepEqual((await barrier.results(client.pool, "c")).map(({ error }) => error), ["cancelled"]);
    });

    test(`${driver.dialect}: why says what each pending member is doing, without an estimate`, async (t) => {
      const { worker, client, json, db } = await shop(t, driver);
      await json("pause", "--topic", "paused");
      const messages = ["ok", "paused", "retrying", "running"].map((id) => ({ topic: id, id }));
      await client.transaction((tx) => barrier.fanOut(tx, { id: "b", messages: [], sealed: false }));
      await client.transaction((tx) => barrier.add(tx, "b", messages));
      await client.transaction((tx) => barrier.seal(tx, "b"));
      await worker().subscribe("rows", ">", (_, { id }) => (id === "running" ? new Promise(() => {}) : assert.ok(id === "ok", "down")), { transaction: false, backoffFirstMs: 600_000 }).start();
      await until("each has its state", async () => {
        const why = await json("barrier", "why", "b").catch(() => ({}));
        return why.pending === 3 && String(why.messages.map(({ state }: { state: string }) => state)) === "paused,retrying,running";
      });
      assert.match(await cli("barrier", "why", "b", "--store", db.url), /estimated +-\n.*retrying for rows, after 1 attempt: .*down.*messages show retrying/s);
    });
  }

  test("a refused child writes nothing", async (t) => {
    const { client, db } = await shop(t, postgres);
    await client.transaction((tx) => barrier.create(tx, "parent", [], { sealed: false }));
    await client.transaction((tx) => barrier.fanOut(tx, { id: "b", messages: rows("a") }));
    for (const [id, parent, code] of [["b", "parent", "conflict"], ["orphan", "unknown", "not_found"]] as const) {
      await client.transaction((tx) => assert.rejects(async () => barrier.fanOut(tx, { id, parent, messages: rows("a") }), { code }));
    }
    assert.deepEqual(await db.query("SELECT id, total::int FROM sendoff.barrier ORDER BY id"), [{ id: "b", total: 1 }, { id: "parent", total: 0 }]);
  });

  test("a handler can still catch a late acknowledgement", async (t) => {
    const { worker, client, send } = await shop(t, postgres);
    await client.transaction((tx) => barrier.create(tx, "b", ["a"]));
    await client.transaction((tx) => barrier.cancel(tx, "b"));
    await send({ topic: "answer" });
    const answer = (tx: unknown) => assert.rejects(async () => barrier.ack(tx as Connection, "b", "a"), { code: "cancelled" }) as never;
    assert.equal(await worker().subscribe("answers", "answer", answer).drain(), 1);
  });
});
