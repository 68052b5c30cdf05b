// Schedules, and the options that the relay checks.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { barrier, Reject, send, sendInOwnTransaction, type Tick } from "sendoff";
import { allDrivers, drivers, relayDrivers } from "./drivers.ts";
import { count, isFull, until } from "./support.ts";
import { exporter } from "./tracing.ts";
import { shop } from "./worker-support.ts";

const [postgres, mysql, sqlite] = drivers;
const everyDriver = isFull ? await allDrivers() : [sqlite];
const EVERY_SECOND = { everyMs: 1000 };
const WEEKDAYS = { cron: "0 3 * * MON-FRI", zone: "Europe/Oslo" };
const [FRIDAY, MONDAY] = [new Date("2027-01-01T02:00Z"), new Date("2027-01-04T02:00Z")];
const HOUR_MS = 3_600_000;
const ignore = () => {};

describe("with a relay", { concurrency: 3 }, () => {
  for (const driver of relayDrivers) {
    test(`${driver.name}: ticks follow each other, also in a call and after a give-up`, async (t) => {
      const { worker, record, applied } = await shop(t, driver);
      const seen: Record<string, Tick[]> = { report: [], poll: [], broken: [] };
      const wrapped = new Set<string>();
      const running = worker({ around: (run, { subscriber }) => (wrapped.add(subscriber), run()) })
        .schedule("report", EVERY_SECOND, (tx, tick) => (seen["report"].push(tick), record("report")(tx, tick)))
        .schedule("poll", EVERY_SECOND, (_, tick, { transaction }) => (seen["poll"].push(tick), transaction((tx) => record("poll")(tx, tick))), { transaction: false })
        .schedule("broken", EVERY_SECOND, () => assert.fail(new Reject()), { onGiveUp: (tx, tick) => (seen["broken"].push(tick), record("broken")(tx, tick)) });
      await running.start();
      await until("each has ticked twice", () => Object.values(seen).every((ticks) => ticks.length >= 2));
      await running.stop();
      for (const [name, ticks] of Object.entries(seen)) {
        const [first, second] = ticks;
        assert.deepEqual([first.key, first.at.getMilliseconds(), second.since, wrapped.has(name)], [name, 0, first.at, true]);
        assert.deepEqual(await applied(name), ticks.map(({ id }) => id));
        assert.ok(exporter.getFinishedSpans().some(({ attributes }) => attributes["messaging.message.id"] === first.id));
      }
    });

    test(`${driver.name}: latest waits and runs the newest, and continueAfterGiveUp frees the key`, async (t) => {
      const { worker, client, record, applied, send: sendNow } = await shop(t, driver);
      let ranAt = 0;
      await worker()
        .subscribe("search", "changed", record("search", () => (ranAt = Date.now())), { latest: true, waitMs: 1000 })
        .subscribe("mail", ">", record("mail", ({ id }) => assert.notEqual(id, "a")), { attemptsMax: 1, continueAfterGiveUp: true })
        .start();
      const sentAt = Date.now();
      await sendNow(...["a", "b", "c"].map((id) => ({ topic: "changed", key: "k", id })));
      await sendInOwnTransaction(client.pool, { topic: "other", key: "k", id: "d" });
      await until("both are done", async () => (await applied("search")).includes("c") && (await applied("mail")).includes("d"));
      assert.deepEqual([await applied("search"), await applied("mail")], [["c"], ["b", "c", "d"]]);
      assert.ok(ranAt - sentAt >= 1000);
    });
  }

  for (const driver of [postgres, mysql]) {
    test(`${driver.name}: a hung tick is rolled back, and holds only its schedule`, { skip: !isFull && "runs in ./test full" }, async (t) => {
      const { worker, record, applied, errors, send: sendNow } = await shop(t, driver);
      const ticks: Tick[] = [];
      let release = ignore;
      const released = new Promise<void>((resolve) => (release = resolve));
      function hang(tick: unknown): Promise<void> {
        ticks.push(tick as Tick);
        return released;
      }
      await worker({ concurrency: 1 }).schedule("export", EVERY_SECOND, record("export", hang), { timeoutMs: 2000 }).subscribe("other", "t", record("other")).start();

      await until("a tick hangs", () => ticks.length > 0);
      await sendNow({ topic: "t" });
      await until("the other subscriber has run", async () => (await applied("other")).length === 1);
      await until("the tick is overdue", () => errors.some((error) => /still running/.test(String(error))));
      // Further ticks become due.
      await setTimeout(2000);
      assert.deepEqual([ticks.length, await applied("export")], [1, []]);

      release();
      await until("the schedule goes on", async () => (await applied("export")).length > 0);
      assert.deepEqual([ticks[1].since, (await applied("export"))[0]], [ticks[0].since, ticks[1].id]);
    });
  }

  test("periodMaxMs works off an outage in steps", async (t) => {
    const { worker, db } = await shop(t, sqlite);
    const periods: number[] = [];
    const periodMaxMs = 2 * HOUR_MS;
    const capped = worker().schedule("report", { everyMs: HOUR_MS }, (_, { at, since }) => void periods.push(at.getTime() - since.getTime()), { periodMaxMs });
    await capped.start();
    await capped.stop();

    const earlier = ["next_at", "last_at", "since"].map((column) => `${column} = ${column} - ${3 * periodMaxMs * 1000}`);
    await db.query(`UPDATE sendoff_outbox_schedule SET ${earlier.join(", ")}`);
    await capped.start();
    await until("it has caught up", () => periods.filter((period) => period === periodMaxMs).length >= 3);
    assert.equal(Math.max(...periods), periodMaxMs);
  });

  test("bad values are refused by name", async (t) => {
    const { worker } = await shop(t, sqlite);
    const lost = worker().schedule("report", { ...WEEKDAYS, zone: "Europe/Atlantis" }, ignore);
    await assert.rejects(lost.start(), /report.*Atlantis/);
    await assert.rejects(lost.runTick("report", { at: MONDAY }), { code: "invalid", message: /Atlantis/ });
    await assert.rejects(lost.runTick("report", { at: MONDAY, since: new Date("never") }), /valid Dates/);
    await assert.rejects(lost.runTick("absent", { at: MONDAY }), /no schedule.*absent/);
    assert.throws(() => lost.schedule("cron.report", WEEKDAYS, ignore), /schedule.s name.*"cron.report"/);
    assert.throws(() => lost.subscribe("report", "t", ignore), /schedule needs a name of its own.*report/);
    await assert.rejects(worker().subscribe("search", "t", ignore, { waitMs: 5 }).start(), /search.*latest/);
    await assert.rejects(worker().schedule("report", WEEKDAYS, ignore, { periodMaxMs: 0 }).start(), /report.*period/);
    assert.throws(() => worker().schedule("report", WEEKDAYS, ignore, { periodMaxMs: NaN }), /periodMaxMs/);
    assert.throws(() => worker().schedule("report", { ...WEEKDAYS, timezone: "UTC" } as never, ignore), /timezone/);
    assert.throws(() => worker().schedule("report", WEEKDAYS, async () => {}), /must not be async/);
    await assert.rejects(worker().subscribe("s", "t", ignore, { broker: "stdout:" }).start(), /the broker of subscriber/);
    await assert.rejects(worker().subscribe("s", "t", ignore, { discardAfterMs: 999 }).start(), /discard_after_ms/);
    assert.throws(() => worker().subscribe("s", "t", ignore, { discardAfterMs: NaN }), /discardAfterMs must be a whole number/);
  });
});

describe("without a relay", () => {
  for (const driver of everyDriver) {
    test(`${driver.name} on ${driver.dialect}: runTick runs a tick, even twice, and drains what it sent`, async (t) => {
      const { worker, record, applied } = await shop(t, driver);
      const seen: Date[][] = [];
      const testing = worker()
        .schedule("report", WEEKDAYS, (tx, { at, since }) => (seen.push([since, at]), send(tx, { topic: "reported" }) as never))
        .subscribe("mail", ">", record("mail"));
      assert.equal(await testing.drain(), 0);
      assert.equal(await testing.runTick("report", { at: MONDAY }), 2);
      assert.equal(await testing.runTick("report", { at: MONDAY, since: new Date(0) }), 2);
      assert.deepEqual(seen, [[FRIDAY, MONDAY], [new Date(0), MONDAY]]);
      assert.equal((await applied("mail")).length, 2);
    });
  }

  test("runTick throws the handler's error, and gives up inside the test's transaction", async (t) => {
    const { worker, client, db, record } = await shop(t, postgres);
    const givenUp: Date[] = [];
    const testing = worker().schedule("report", WEEKDAYS, () => assert.fail("broken"), {
      attemptsMax: 2,
      onGiveUp: (tx, tick) => (givenUp.push(tick.at), record("report")(tx, tick)),
    });
    await assert.rejects(async () => client.transaction((connection) => testing.runTick("report", { at: MONDAY, attempt: 2, connection })), /broken/);
    assert.deepEqual([givenUp, await count(db, "effects")], [[MONDAY], 0]);
  });

  test("drain skips a message only if the subscriber's next one of that key has its topic", async (t) => {
    const { worker, client, record, applied, send: sendNow } = await shop(t, postgres);
    await sendNow(...["p.changed", "other", "p.changed", "p.deleted", "p.changed"].map((topic, id) => ({ topic, id, key: "k" })));
    await client.transaction((tx) => barrier.fanOut(tx, { id: "b", continueWith: "done", messages: [{ topic: "p.changed", id: 5, key: "k" }] }));
    await sendNow(...["k", "j", undefined, undefined].map((key, n) => ({ topic: "p.changed", id: 6 + n, key })));
    await worker().subscribe("search", "p.*", record("search"), { latest: true, waitMs: 60_000 }).subscribe("audit", "p.*", record("audit")).drain();
    assert.deepEqual([(await applied("search")).join(""), (await applied("audit")).join("")], ["23456789", "023456789"]);
  });
});
