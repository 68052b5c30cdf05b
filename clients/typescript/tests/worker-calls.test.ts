// Handlers without a transaction, retries in code, giving up and the pool's URL.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import mysql from "mysql2";
import pg from "pg";
import { type Connection, Reject, RetryAfter, Worker } from "sendoff";
import { allDrivers, drivers, relayDrivers } from "./drivers.ts";
import { isFull, until } from "./support.ts";
import { folder, orders, shop } from "./worker-support.ts";

const QUICK = { transaction: false, backoffFirstMs: 1 } as const;
const keyless = (count: number) => orders(0, count).map(({ id, topic }) => ({ id, topic }));
const all = await allDrivers();

describe("without a transaction", { concurrency: 3 }, () => {
  for (const driver of all) {
    test(`${driver.name}, ${driver.dialect}: 40 calls run at once, and only a commit completes one`, async (t) => {
      const { worker, client, send, record, applied, left } = await shop(t, driver);
      const isHidden = driver.dialect !== "sqlite" && /Kysely|adapter|Bun|Prisma 8|Prisma mysql/.test(`${driver.name} ${driver.dialect}`);
      const [answers, calls] = [new EventTarget(), [] as string[]];
      const answered = once(answers, "answer");
      await worker(isHidden ? {} : { store: undefined })
        .subscribe("billing", "paid", record("billing"))
        .subscribe("email", "orders.>", async (db, message, { attempt, transaction }) => {
          assert.equal(db, client.pool);
          calls.push(message.id);
          await answered;
          const write = record("email", () => assert.ok(message.id !== "m0" || attempt > 1));
          const committed = transaction((tx) => write(tx as Connection, message));
          if (message.id === "m1") return;
          await committed.catch(() => {});
          if (message.id === "m2") await transaction((tx) => write(tx as Connection, message));
        }, { ...QUICK, concurrency: 40 })
        .start();
      await send(...keyless(41));
      await until("40 are running", () => calls.length >= 40);
      await send({ topic: "paid", id: "p" });
      await left(41);
      assert.deepEqual([calls.length, await applied("billing")], [40, ["p"]]);
      answers.dispatchEvent(new Event("answer"));
      await left(0);
      assert.deepEqual((await applied("email")).sort(), keyless(41).map(({ id }) => id).sort());
      assert.equal(calls.length, 42);
    });
  }

  for (const driver of relayDrivers) {
    test(`${driver.dialect}: onGiveUp is applied once for each quarantine, even without a worker at the time`, async (t) => {
      const { worker, send, record, applied, left, json, errors } = await shop(t, driver);
      const [seen, told] = [[] as unknown[], [] as unknown[]];
      const one = worker().subscribe("email", "orders.>", (_, __, { attempt, isLastAttempt }) => {
        throw seen.push([attempt, isLastAttempt]) === 1 ? new RetryAfter(10) : new Error("down");
      }, {
        ...QUICK,
        attemptsMax: 2,
        onGiveUp: (tx, message, { reason, error, attempts }) =>
          record("failed", () => assert.ok(told.push([reason, error, attempts]) > 1))(tx as Connection, message),
      });
      await one.start();
      await send(...keyless(1));
      await until("it has given up", () => told.length === 2);
      await one.stop();
      assert.deepEqual([seen, errors.length], [[[1, false], [1, false], [2, true]], 3]);
      for (const action of ["retry", "quarantine", "discard"]) await json("messages", action, "m0", "--source", "_subscriber.email.app", "--yes");
      await one.start();
      await left(0);
      assert.deepEqual(told.slice(1), [["attempts", "Error: down", 2], ["operator", "Error: down", 0]]);
      assert.deepEqual(await applied("failed"), ["m0", "m0"]);
    });

    test(`${driver.dialect}: a pause outlasts its worker, until an operator ends it`, async (t) => {
      const { worker, send, left, json, record } = await shop(t, driver);
      let calls = 0;
      const one = worker().subscribe("billing", "orders.>", record("billing")).subscribe("email", "orders.>", () => {
        if (++calls === 1) throw new RetryAfter(600_000, { pause: true });
      }, QUICK);
      await one.start();
      await send(...orders(0, 1));
      await until("it is called", () => calls > 0);
      await one.stop();
      await send(...orders(1, 3));
      await one.start();
      await left(0, "subscriber <> 'email'");
      assert.equal(calls, 1);
      await json("messages", "retry", "m0", "--yes");
      await left(0);
    });
  }

  test("a transaction that finds no connection uses an attempt from the second time", async (t) => {
    const { worker, send, left, client } = await shop(t, drivers[0]);
    const attempts: number[] = [];
    await send(...keyless(1));
    await worker().subscribe("email", "orders.>", (_, __, { attempt, transaction }) => {
      if (attempts.push(attempt) < 3) t.mock.method(client.pool as pg.Pool, "connect", () => assert.fail("refused"), { times: 1 });
      return transaction(() => {});
    }, QUICK).start();
    await left(0);
    assert.deepEqual(attempts, [1, 1, 2]);
  });

  test("a handler's context comes neither from the last handler nor from the start", async (t) => {
    const { worker, send, left } = await shop(t, drivers[2]);
    const [storage, seen] = [new AsyncLocalStorage(), [] as unknown[]];
    const one = worker().subscribe("email", "orders.>", () => storage.enterWith(seen.push(storage.getStore())), QUICK);
    await storage.run("start", () => one.start());
    await send(...keyless(2));
    await left(0);
    assert.deepEqual(seen, [undefined, undefined]);
  });

  test("a handler that ignores its timeout keeps its key, is reported, and has failed", async (t) => {
    const { worker, send, left, errors } = await shop(t, drivers[0]);
    const ended: string[] = [];
    await worker().subscribe("email", "orders.>", async (_, { id }, { attempt, signal, transaction }) => {
      if (id === "m0" && attempt === 1) {
        await until("it is reported", () => signal.aborted && /still running/.test(String(errors)));
        // Past the time after which the relay takes silence for a frozen application.
        if (isFull) await setTimeout(30_000);
        await assert.rejects(transaction(() => {}), { code: "timeout" });
      }
      ended.push(`${id}/${attempt}`);
    }, { ...QUICK, timeoutMs: 500 }).start();
    await send(...orders(0, 2), ...orders(10, 11));
    await left(0);
    assert.deepEqual(ended, ["m1/1", "m0/1", "m0/2", "m10/1"]);
  });

  test("a hung last attempt gives up, but keeps its key and cannot commit", async (t) => {
    const { worker, send, left } = await shop(t, drivers[0]);
    const events: string[] = [];
    const onGiveUp = () => void events.push("gave up");
    await worker().subscribe("email", "orders.>", async (_, { id }, { transaction }) => {
      if (id === "m0") {
        await until("it has given up", () => events.includes("gave up"));
        await transaction(() => void events.push("late write")).catch(() => events.push("refused"));
      }
      events.push(id);
    }, { ...QUICK, timeoutMs: 1000, attemptsMax: 1, continueAfterGiveUp: true, onGiveUp }).start();

    await send(...orders(0, 1), ...orders(10, 11));
    await left(1);
    assert.deepEqual(events, ["gave up", "refused", "m0", "m10"]);
  });

  test("hung calls block neither other keys nor a stop", { skip: !isFull }, async (t) => {
    const { worker, send } = await shop(t, drivers[0]);
    const hung: string[] = [];
    const one = worker().subscribe("email", "orders.>", (_, { id }) => new Promise(() => void hung.push(id)), { ...QUICK, timeoutMs: 100 });
    await one.start();
    await send(...keyless(12));
    await until("12 calls hang", () => hung.length >= 12);
    await one.stop({ timeoutMs: 0 });
    assert.deepEqual(hung.sort(), keyless(12).map(({ id }) => id).sort());
  });
});

for (const driver of [drivers[0], drivers[2]]) {
  test(`${driver.name}: drain runs a chosen attempt`, async (t) => {
    const { worker, send, record, applied } = await shop(t, driver);
    const one = worker().subscribe("email", "orders.>", async (_, message, { attempt, transaction }) => {
      if (attempt !== 2) throw new Error("down");
      await transaction((tx) => record("email")(tx as Connection, message));
    }, { transaction: false, attemptsMax: 3, onGiveUp: record("failed") });
    await send(...keyless(1));
    await assert.rejects(worker({ around() {} }).subscribe("billing", ">", record("billing")).drain(), /around must call/);
    const refusing = worker({ around: (run) => run().catch(() => Promise.reject(new Reject())) });
    await assert.rejects(refusing.subscribe("other", ">", () => assert.fail(), QUICK).drain(), Reject);
    for (const attempt of [1, 3]) await assert.rejects(one.drain(undefined, { attempt }), /down/);
    assert.equal(await one.drain(undefined, { attempt: 2 }), 1);
    assert.deepEqual([await applied("failed"), await applied("email")], [["m0"], ["m0"]]);
  });
}

test("a bad option is refused by name", () => {
  const worker = new Worker(new pg.Pool()).subscribe("a", "t", () => {}, { transaction: false, concurrency: 1000, timeoutMs: 86_400_000 });
  for (const options of [
    { concurrency: 1001 },
    { timeoutMs: 86_400_001, transaction: false },
    { batchMax: 2, transaction: false },
    { backoffFirstMs: 9, backoffMaxMs: 8 },
    { transaction: "false" },
    { onGiveUp: 1 },
    { isolation: "snapshot" },
  ]) {
    assert.throws(() => worker.subscribe("b", "t", () => {}, options as never), new RegExp(Object.keys(options)[0]));
  }
  assert.throws(() => new RetryAfter(Number.NaN), /milliseconds/);
});

/** Returns what a worker tells its relay about the store and the pool. */
async function toldToRelay(t: TestContext, pool: Connection, store?: string): Promise<string> {
  const binary = join(folder(t), "relay");
  writeFileSync(binary, `#!/bin/sh\nprintf %s "$SENDOFF_STORE$SENDOFF_POOL_URL$SENDOFF_POOL_TLS" >"$0.url"\n`, { mode: 0o755 });

  await assert.rejects(new Worker(pool, { binary, store }).subscribe("a", "t", () => {}).start(), /before it was ready/);
  return readFileSync(`${binary}.url`, "utf8");
}

test("the relay's TLS is as strict as the pool's", async (t) => {
  const url = "postgres://127.0.0.1/d?sslmode=require";
  const cases: [Connection, RegExp, string?][] = [
    [new pg.Pool({ connectionString: url }), /=requirepostgres:.*verify-full&sslrootcert=/, url],
    [new pg.Pool({ connectionString: `${url}&uselibpqcompat=true` }), /compat=true(?!.*ssl)/],
    [new pg.Pool({ password: "a&b", ssl: { rejectUnauthorized: false } }), /password=a%26b&sslmode=require$/],
    [new pg.Pool({ ssl: { ca: "roots" } }), /verify-full&sslrootcert=/],
    [new pg.Pool({ ssl: { key: "private" } }), /^verify-full$/],
    [new pg.Pool({ password: () => "token" }), /password=token$/],
    [mysql.createPool({ ssl: {} }), /verify_identity&ssl-ca=/],
    [mysql.createPool({ ssl: { ca: "roots" } }), /verify_ca&ssl-ca=/],
  ];
  for (const [pool, expected, store] of cases) assert.match(await toldToRelay(t, pool, store), expected);
});

test("the relay follows pg's default TLS below Prisma", { skip: !isFull && "runs in ./test full" }, async (t) => {
  const { PrismaPg } = await import("@prisma/adapter-pg");
  const { PrismaClient } = await import("./generated/postgresql/client.ts");
  pg.defaults.ssl = { ca: "roots" };
  t.after(() => void (pg.defaults.ssl = false));

  const config = { connectionString: "postgres://127.0.0.1/d" };
  const pool = new pg.Pool(config);
  for (const adapter of [new PrismaPg(config), new PrismaPg(pool, { disposeExternalPool: true })]) {
    assert.match(await toldToRelay(t, new PrismaClient({ adapter })), /verify-full&sslrootcert=/);
  }
  assert.equal(pool.ending, false);
});
