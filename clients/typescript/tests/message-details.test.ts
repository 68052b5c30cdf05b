// Lists, counts, results and times, through every driver.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { inspect } from "node:util";
import { barrier, cancel, countMessages, listMessages, messageDetails } from "sendoff";
import type { AttemptContext, Connection, ListOptions, MessagePage } from "sendoff";
import { allDrivers, drivers } from "./drivers.ts";
import { count, until } from "./support.ts";
import { shop } from "./worker-support.ts";

const NONE = { quarantined: 0, retrying: 0, running: 0, waiting: 0, delayed: 0, discarded: 0, skipped: 0, superseded: 0, handled: 0 };
const READ_ONLY = { postgres: "SET TRANSACTION READ ONLY", mysql: "START TRANSACTION READ ONLY", sqlite: "PRAGMA query_only = ON" };
/** A number cannot hold its microseconds, and is slightly below them. */
const LATE = new Date("9999-11-30T00:00:00.002Z");
const all = await allDrivers();
const sqlite = all.find(({ dialect }) => dialect === "sqlite")!;

async function pagesOfIds(pool: Connection, options: ListOptions): Promise<string[][]> {
  const pages: string[][] = [];
  let after: string | null = null;
  do {
    const page: MessagePage = await listMessages(pool, { ...options, after });
    pages.push(page.messages.map(({ id }) => id));
    after = page.next;
  } while (after !== null && pages.length < 10);
  return pages;
}

describe("tracking messages", { concurrency: 3 }, () => {
  for (const driver of all) {
    const name = `${driver.name} on ${driver.dialect}`;
    const text = "it's :🎪?";

    test(`${name}: the outbox is listed, counted and served as JSON`, async (t) => {
      const { client, send } = await shop(t, driver);
      const { pool } = client;
      assert.deepEqual(await listMessages(pool), { messages: [], next: null });

      const bytes = Buffer.from([0, 255, 128]);
      await send({ topic: "a", id: 1, key: 7, body: bytes }, { topic: "b", id: 2 }, { topic: "a", id: 3, key: 7, source: "other" });
      await send({ topic: "a", id: text, key: text, json: { secret: 1 }, headers: { tenant: text }, dueAt: LATE });

      assert.deepEqual(await pagesOfIds(pool, { limit: 3 }), [[text, "3", "2"], ["1"]]);
      assert.deepEqual((await pagesOfIds(pool, { limit: 1, topic: "a", state: "waiting" })).flat(), ["3", "1"]);
      assert.deepEqual(await pagesOfIds(pool, { key: 7n }), [["3", "1"]]);
      assert.deepEqual(await pagesOfIds(pool, { key: text }), [[text]]);
      assert.deepEqual(await countMessages(pool), { counts: { ...NONE, waiting: 3, delayed: 1 }, capped: [] });
      assert.deepEqual(await countMessages(pool, { topic: "a", key: 7 }), { counts: { ...NONE, waiting: 2 }, capped: [] });

      const [delayed, , empty, raw] = (await listMessages(pool, { withBodies: true })).messages;
      assert.deepEqual([delayed.json(), delayed.headers], [{ secret: 1 }, { tenant: text, "content-type": "application/json" }]);
      assert.deepEqual([empty.body, empty.headers, raw.body], [Buffer.alloc(0), {}, bytes]);

      const details = (await messageDetails(pool, text, { withBodies: true }))!;
      const names = { id: text, source: "app", topic: "a", key: text, subscriber: null };
      const times = { sentAt: details.sentAt.toISOString(), dueAt: LATE.toISOString(), retryAt: null, startedAt: null, endedAt: null, cancelledAt: null };
      assert.deepEqual(JSON.parse(JSON.stringify(details)), { ...names, ...times, state: "delayed", attempts: 0, error: null, result: null, subscribers: [] });
      assert.deepEqual(details.json(), { secret: 1 });
      assert.doesNotMatch(inspect(details), /secret|tenant|Buffer/);
      assert.ok(Math.abs(Date.now() - details.sentAt.getTime()) < 600_000);

      const unread = (await messageDetails(pool, 3, { source: "other" }))!;
      assert.deepEqual([unread.state, unread.headers, unread.body], ["waiting", null, null]);
      assert.throws(() => unread.json(), { code: "invalid" });
      for (const absent of [3, "", "a\0", "\ud800", "x".repeat(100_000)]) assert.equal(await messageDetails(pool, absent), null);
    });

    test(`${name}: an abort keeps the names and the due time of a delayed message`, async (t) => {
      const { client, send, db, deliveries } = await shop(t, driver);
      await send({ topic: "🎪", id: "late", key: "🎪", dueAt: LATE });

      let wasCancelled: unknown;
      await client.transaction((tx) => (wasCancelled = cancel(tx, "late", { abort: true })));
      assert.equal(await wasCancelled, true);

      const { state, dueAt, cancelledAt } = (await messageDetails(client.pool, "late"))!;
      assert.deepEqual([state, dueAt, cancelledAt instanceof Date], ["skipped", LATE, true]);
      const isExact = `due_at = ${LATE.getTime()}000 AND topic = '🎪' AND a.key = '🎪'`;
      assert.equal(await count(db, `${deliveries.replace("delivery", "abort")} a WHERE ${isExact}`), 1);
    });

    for (const mode of ["start", "drain"] as const) {
      test(`${name}, ${mode}: a handler leaves its result and times`, async (t) => {
        const { worker, client, send, left, errors } = await shop(t, driver);
        const sentAts = new Map<string, Date | undefined>();
        await client.transaction((tx) => barrier.fanOut(tx, { id: "b", messages: [{ topic: "t", id: "member" }] }));
        await send({ topic: "t", id: "plain" }, { topic: "t", id: "silent" });

        const running = worker()
          .subscribe("atomic", "t", (_, { id }, { setResult, sentAt }) => {
            sentAts.set(id, sentAt);
            if (id !== "silent") setResult({ secret_file: text, id });
          }, { batchMax: 10 })
          .subscribe("call", "t", (_, { id }, { setResult }) => setResult([id, text]), { transaction: false })
          .subscribe("commits", "t", (_, { id }, { setResult, transaction }) => transaction(() => setResult(id)), { transaction: false });
        await running[mode]();
        await left(0);
        await until("all have ended", async () => (await countMessages(client.pool)).counts.handled === 9, 20);
        await running.stop();
        assert.deepEqual(errors, []);

        for (const id of ["member", "plain", "silent"]) {
          const details = (await messageDetails(client.pool, id, { withBodies: true }))!;
          const own = id === "silent" ? null : { secret_file: text, id };
          assert.deepEqual(details.subscribers.map(({ subscriber, result }) => [subscriber, result]), [["atomic", own], ["call", [id, text]], ["commits", id]]);
          assert.deepEqual([details.state, details.attempts, details.result, details.body, details.sentAt], ["handled", 1, own, null, sentAts.get(id)]);
          assert.doesNotMatch(inspect(details), /secret/);
          for (const { sentAt, startedAt, endedAt } of details.subscribers) assert.ok(startedAt && endedAt && sentAt <= startedAt && startedAt <= endedAt);
        }

        const { messages } = await listMessages(client.pool, { subscriber: "commits", state: "handled" });
        assert.deepEqual(messages.map(({ result }) => result).toSorted(), ["member", "plain", "silent"]);
      });
    }
  }

  for (const driver of all.filter((one) => drivers.includes(one))) {
    test(`${driver.dialect}: odd headers do not fail a page, and a read-only transaction can read`, async (t) => {
      const { client, db, deliveries } = await shop(t, driver);
      const outbox = deliveries.replace("_delivery", "");
      const insert = (id: string, headers: string) => db.query(`INSERT INTO ${outbox} (id, source, topic, headers, body) VALUES ('${id}', 'app', 't', '${headers}', 'x')`);
      await insert("scalars", '{"n": 1, "yes": true, "none": null}');
      // PostgreSQL's column takes only JSON.
      await insert("broken", driver.dialect === "postgres" ? "{}" : "{");

      async function readOnly<T>(read: (tx: Connection) => T): Promise<Awaited<T>> {
        let result: T | undefined;
        await client.transaction((tx) => {
          client.execute(tx, READ_ONLY[driver.dialect]);
          return (result = read(tx));
        });
        return await result!;
      }

      const { messages } = await readOnly((tx) => listMessages(tx, { withBodies: true }));
      assert.deepEqual(messages.map(({ headers }) => headers), [{}, { n: "1", yes: "true" }]);
      assert.equal((await readOnly((tx) => countMessages(tx))).counts.waiting, 2);
      assert.equal((await readOnly((tx) => messageDetails(tx, "broken")))?.state, "waiting");
    });

    test(`${driver.dialect}: a failed attempt leaves no result`, async (t) => {
      const { worker, client, send } = await shop(t, driver);
      await send({ topic: "t", id: "a" });

      function failFirst(_: unknown, __: unknown, { attempt, setResult }: AttemptContext): void {
        if (attempt > 1) return;
        setResult("of the failed attempt");
        throw new Error("on purpose");
      }
      await worker().subscribe("atomic", "t", failFirst, { backoffFirstMs: 1 }).subscribe("call", "t", failFirst, { backoffFirstMs: 1, transaction: false }).start();

      await until("both have ended", async () => (await countMessages(client.pool)).counts.handled === 2, 20);
      const { subscribers } = (await messageDetails(client.pool, "a"))!;
      assert.deepEqual(subscribers.map(({ attempts, result }) => [attempts, result]), [[2, null], [2, null]]);
    });
  }

  test("a count that stops early says so", async (t) => {
    const { client, send } = await shop(t, sqlite);
    await send(...Array.from({ length: 10_001 }, () => ({ topic: "t" })));

    const { counts, capped } = await countMessages(client.pool);
    assert.ok(capped.includes("waiting") && counts.waiting >= 10_000 && !capped.includes("handled"));
  });
});
