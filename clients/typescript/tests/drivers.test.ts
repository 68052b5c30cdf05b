// What every driver must do.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, beforeEach, describe, test } from "node:test";
import { inspect } from "node:util";
import { Worker } from "node:worker_threads";
import { admit, barrier, cancel, type Connection, handler, migrate, Reject, SendoffError, send, sendAll, sendOnce } from "sendoff";
import { delivery, reset, sent } from "sendoff/testing";
import { allDrivers, type Client, type Driver } from "./drivers.ts";
import { cli, count, type Scratch, scratch, sqlitePath, until } from "./support.ts";

type Step = (tx: Connection) => unknown;

const AWKWARD = `'a' "b" ? \\? :c $1 %s C:\\new crêpe 🎪`;
const WAITING = {
  postgres: "pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'",
  mysql: `information_schema.innodb_trx JOIN information_schema.processlist p ON p.id = trx_mysql_thread_id
    WHERE trx_state = 'LOCK WAIT' AND p.db = DATABASE()`,
};

const fail: Step = () => {
  throw new Error("on purpose");
};

/** Returns once a thread holds SQLite's write lock. It commits a moment later. */
async function startRival(data: object): Promise<{ exited: Promise<void> }> {
  const flag = new Int32Array(new SharedArrayBuffer(4));
  const rival = new Worker(new URL("sqlite-rival.ts", import.meta.url), { workerData: { ...data, flag } });
  await once(rival, "message");
  const exited = once(rival, "exit").then((codes) => assert.deepEqual(codes, [0]));
  Atomics.store(flag, 0, 1);
  Atomics.notify(flag, 0);
  return { exited };
}

for (const driver of await allDrivers()) {
  describe(`${driver.name} on ${driver.dialect}`, () => suite(driver));
}

function suite({ name, dialect, open }: Driver): void {
  const alwaysPrepares = name === "Prisma" && dialect === "mysql";
  const canMigrate = !alwaysPrepares;
  let db: Scratch;
  let client: Client;

  /** Runs steps one after another, synchronously if the driver is. */
  function sequence(tx: Connection, steps: Step[], results: unknown[] = []): unknown {
    if (client.sync) return steps.forEach((step) => results.push(step(tx)));
    return (async () => {
      for (const step of steps) results.push(await step(tx));
    })();
  }

  async function transaction(...steps: Step[]): Promise<unknown[]> {
    const results: unknown[] = [];
    await client.transaction((tx) => sequence(tx, steps, results));
    return results;
  }

  const effect: Step = (tx) => client.execute(tx, "INSERT INTO effects VALUES ('1')");
  const receiver = (...steps: Step[]) => handler(client.pool, { consumer: "test" }, (tx) => sequence(tx, steps));

  async function relay(): Promise<Record<string, unknown>[]> {
    const lines = (await cli("relay", "--store", db.url, "--to", "stdout:", "--once")).split("\n");
    return lines.filter((line) => line.startsWith("{")).map((line) => JSON.parse(line));
  }

  before(async () => {
    db = await scratch(dialect);
    await db.query("CREATE TABLE effects (id text)");
    client = await open(db.url);
    await (canMigrate ? migrate(client.pool) : cli("migrate", "--store", db.url));
  });

  beforeEach(async () => {
    await reset(client.pool);
    await db.query("DELETE FROM effects");
  });

  after(async () => {
    await client.close();
    await db.drop();
  });

  test("migrating again keeps the data, and leaves nothing for the binary to do", async () => {
    if (!canMigrate) return assert.throws(() => migrate(client.pool), /run `sendoff migrate`/);
    await transaction((tx) => send(tx, { topic: "t" }));
    await migrate(client.pool);
    await transaction(migrate);
    assert.equal((await sent(client.pool)).length, 1);
    assert.doesNotMatch(await cli("migrate", "--store", db.url), /migrated from/);
  });

  if (canMigrate) {
    test("several processes can migrate at once", async (t) => {
      const empty = await scratch(dialect);
      const clients = await Promise.all((dialect === "sqlite" ? [1] : [1, 2, 3]).map(() => open(empty.url)));
      t.after(() => Promise.all(clients.map((one) => one.close())).then(empty.drop));
      if (dialect === "postgres") {
        const database = new URL(empty.url).pathname.slice(1);
        await empty.query(`ALTER DATABASE ${database} SET default_transaction_isolation = 'serializable'`);
      }
      const rival = dialect === "sqlite" ? await startRival({ path: sqlitePath(empty.url) }) : undefined;
      await Promise.all([...clients.map((one) => migrate(one.pool)), rival?.exited]);
      assert.doesNotMatch(await cli("migrate", "--store", empty.url), /migrated from/);
    });
  }

  test("a committed message arrives unchanged", async () => {
    const names = { id: "2030-01-01T00:00:00.000Z", source: AWKWARD, topic: AWKWARD, key: AWKWARD };
    const headers = { snake_case: AWKWARD, "content-type": "application/json" };
    const [, id] = await transaction(
      (tx) => send(tx, { ...names, headers, json: { item_name: AWKWARD } }),
      (tx) => send(tx, { topic: "bytes", key: AWKWARD, body: new Uint8Array([9, 0, 255, 92, 39]).subarray(1) }),
      (tx) => send(tx, { topic: "empty", key: AWKWARD, id: 7n }),
    );
    const [first] = await sent(client.pool, { topic: AWKWARD });
    const body = JSON.stringify({ item_name: AWKWARD });
    assert.deepEqual(first, { ...names, headers, body: Buffer.from(body), dueAt: null });
    const published = await relay();
    const qualified = published[2]?.["source"];
    assert.match(String(qualified), /^app-[0-9a-f]{16}$/);
    assert.deepEqual(published, [
      { ...names, headers, body },
      { id, source: qualified, topic: "bytes", key: AWKWARD, headers: {}, body_base64: "AP9cJw==" },
      { id: "7", source: qualified, topic: "empty", key: AWKWARD, headers: {}, body: "" },
    ]);
  });

  test("a batch is stored in order, as single sends would store it", async () => {
    const messages = [
      { id: 2, source: AWKWARD, topic: AWKWARD, key: AWKWARD, headers: { a: AWKWARD }, json: AWKWARD },
      { id: 1, topic: "t", body: new Uint8Array([0, 255, 92]), dueAt: new Date("2400-02-29T12:00:00.001Z") },
      { id: 3, topic: "t" },
    ];
    await transaction(...messages.map((one): Step => (tx) => send(tx, one)));
    const expected = await sent(client.pool);
    await reset(client.pool);
    assert.deepEqual(await transaction((tx) => sendAll(tx, messages), (tx) => sendAll(tx, [])), [["2", "1", "3"], []]);
    assert.deepEqual(await sent(client.pool), expected);
    await reset(client.pool);
    assert.deepEqual(await transaction(...messages.map((one): Step => (tx) => sendOnce(tx, one))), [true, true, true]);
    assert.deepEqual(await sent(client.pool), expected);
  });

  test("a batch may exceed the limits of one statement", async () => {
    const large = dialect === "mysql" ? Array.from({ length: 6 }, () => ({ topic: "t", body: Buffer.alloc(3 << 20) })) : [];
    const [ids] = await transaction((tx) => sendAll(tx, [...Array.from({ length: 4700 }, () => ({ topic: "t" })), ...large]));
    const rows = await db.query(`SELECT id FROM sendoff${dialect === "postgres" ? "." : "_"}outbox ORDER BY seq`);
    assert.equal(rows.length, 4700 + large.length);
    assert.deepEqual(rows.map(({ id }) => String(id)), ids);
  });

  test("a batch with an invalid message sends nothing", async () => {
    await transaction((tx) => {
      const batch = (): unknown => sendAll(tx, [{ topic: "t" }, { topic: "" }]);
      return client.sync ? assert.throws(batch, { code: "invalid" }) : assert.rejects(async () => batch(), { code: "invalid" });
    });
    assert.deepEqual(await sent(client.pool), []);
  });

  test("sendOnce skips an id that was sent, even after its delivery, and the transaction goes on", async () => {
    const ids = (...list: number[]) => list.map((id): Step => (tx) => sendOnce(tx, { topic: "t", id }));
    await transaction((tx) => send(tx, { topic: "t", id: 1 }));
    await relay();
    const other: Step = (tx) => sendOnce(tx, { topic: "t", id: 1, source: "other" });
    assert.deepEqual((await transaction(effect, ...ids(1, 2, 2), other)).slice(1), [false, true, false, true]);
    const together: Step = (tx) => Promise.all(ids(3, 2, 4, 1).map((step) => step(tx)));
    if (!client.sync) assert.deepEqual(await transaction(together), [[true, false, true, false]]);
    assert.deepEqual((await sent(client.pool)).map(({ id }) => id), client.sync ? ["2", "1"] : ["2", "1", "3", "4"]);
    assert.equal(await count(db, "effects"), 1);
    await assert.rejects(transaction((tx) => sendOnce(tx, { topic: "t" } as never)), /needs the message's id/);
  });

  if (dialect !== "sqlite") {
    test("sendOnce waits for a concurrent one, and sends only if that rolls back", async () => {
      for (const commits of [true, false]) {
        const step: Step = (tx) => sendOnce(tx, { topic: "t", id: String(commits) });
        let second: Promise<unknown[]> | undefined;
        const overlap: Step = () => {
          second = transaction(step, effect);
          return until("the second waits", async () => (await count(db, WAITING[dialect])) > 0);
        };
        await (commits ? transaction(step, overlap) : assert.rejects(transaction(step, overlap, fail), /on purpose/));
        assert.equal((await second)?.[0], !commits);
      }
      assert.deepEqual((await sent(client.pool)).map(({ id }) => id), ["true", "false"]);
      assert.equal(await count(db, "effects"), 2);
    });
  }

  test("a due time is stored exactly, and only due messages are published", async () => {
    const times = [new Date("2400-02-29T12:00:00.001Z"), new Date("9999-12-30T22:00:00.999Z"), new Date(-1)];
    await transaction(...times.map((dueAt, id): Step => (tx) => send(tx, { topic: "t", id, dueAt })));
    assert.deepEqual((await sent(client.pool)).map(({ dueAt }) => dueAt), times);
    assert.deepEqual((await relay()).map(({ id }) => id), ["2"]);
  });

  test("a rollback sends, admits and creates nothing", async () => {
    const steps: Step[] = [
      (tx) => admit(tx, "test", "shop", "1"),
      (tx) => send(tx, { topic: "t" }),
      (tx) => barrier.create(tx, "b", [], { continueWith: "done" }),
    ];
    await assert.rejects(transaction(...steps, fail), /on purpose/);
    assert.equal(await count(db, dialect === "postgres" ? "sendoff.outbox" : "sendoff_outbox"), 0);
    assert.equal(await barrier.status(client.pool, "b"), null);
    assert.equal((await transaction(...steps))[0], true);
  });

  test("only a delayed message is cancelled", async () => {
    await transaction(
      (tx) => send(tx, { topic: "t", id: AWKWARD, delayMs: 86_400_000 }),
      (tx) => send(tx, { topic: "t", id: 1 }),
    );
    const delayed: Step = (tx) => cancel(tx, AWKWARD);
    await assert.rejects(transaction(delayed, fail), /on purpose/);
    const others: Step[] = [(tx) => cancel(tx, AWKWARD, { source: "other" }), (tx) => cancel(tx, 1)];
    assert.deepEqual(await transaction(...others, delayed, delayed), [false, false, true, false]);
    assert.deepEqual((await sent(client.pool)).map(({ id }) => id), ["1"]);
  });

  test("cancel spares another message with the same seq", async () => {
    const keys = `sendoff${dialect === "postgres" ? "." : "_"}message_key`;
    const results = await transaction(
      (tx) => send(tx, { topic: "t", id: "new", delayMs: 86_400_000 }),
      (tx) => client.execute(tx, `UPDATE ${keys} SET id = 'old'`),
      (tx) => cancel(tx, "old"),
    );
    assert.equal(results[2], false);
  });

  test("a rollback does not overtake a send that is still running", async () => {
    const both: Step = (tx) => Promise.all([send(tx, { topic: "t" }), send(tx, { topic: "" })]);
    await assert.rejects(transaction(both), { code: "invalid" });
    await transaction((tx) => send(tx, { topic: "later" }));
    assert.deepEqual((await sent(client.pool)).map(({ topic }) => topic), ["later"]);
  });

  if (dialect !== "sqlite") {
    test("a write that follows another branch's failure is not committed", async () => {
      const writes: Step[] = [
        (tx) => send(tx, { topic: "t" }),
        (tx) => sendAll(tx, [{ topic: "t" }, { topic: "t" }]),
        (tx) => sendOnce(tx, { topic: "t", id: 1 }),
        (tx) => admit(tx, "test", "shop", "1"),
        (tx) => barrier.create(tx, "b", ["a"]),
      ];
      for (const write of writes) {
        let late: Promise<unknown> | undefined;
        const race: Step = (tx) => {
          late = Promise.resolve(effect(tx)).then(() => write(tx));
          return Promise.all([late, Promise.reject(new Error("on purpose"))]);
        };
        for (const start of [() => transaction(race), () => receiver(race)(...delivery({ topic: "t" }))]) {
          await assert.rejects(start(), /on purpose/);
          await assert.rejects(async () => late);
        }
      }
      const prefix = dialect === "postgres" ? "sendoff." : "sendoff_";
      for (const table of ["outbox", "inbox", "barrier"]) assert.equal(await count(db, prefix + table), 0);
    });

    test("a finished handler's transaction does not join the next one on its connection", async () => {
      let stale: Connection;
      await receiver((tx) => (stale = tx, undefined))(...delivery({ topic: "t" }));
      const late: Step = () => assert.rejects(async () => send(stale, { topic: "t" }));
      // Pools lend their idle connections in different orders, so hold them all.
      const nest = (depth: number): Promise<unknown> => transaction(late, () => depth > 0 && nest(depth - 1));
      await nest(3);
      assert.deepEqual(await sent(client.pool), []);
    });

    test("a handler that rolls back and begins again is not reported as applied", async () => {
      const steps = ["ROLLBACK", "BEGIN"].map((sql): Step => (tx) => client.execute(tx, sql));
      const outcome = await receiver(...steps, effect)(...delivery({ topic: "t" })).catch(() => "failed");

      // Where the rollback reaches the database, the message is refused instead of retried.
      assert.ok(outcome === "failed" || outcome === 422, `the outcome was ${outcome}`);
      assert.equal(await count(db, "effects"), 0);
    });
  }

  test("a generator is refused as a handler, and admits nothing", async () => {
    const request = delivery({ topic: "t" });
    for (const generator of [function* () {}, async function* () {}]) {
      assert.throws(() => handler(client.pool, { consumer: "test" }, generator), /generator/);
      await assert.rejects(handler(client.pool, { consumer: "test" }, () => generator())(...request), /generator/);
    }
    await receiver(effect)(...request);
    assert.equal(await count(db, "effects"), 1);
  });

  test("a reset empties the inbox quarantine", async () => {
    const [table, now] = dialect === "postgres" ? ["sendoff.inbox_quarantine", "now()"] : ["sendoff_inbox_quarantine", 1];
    await db.query(`INSERT INTO ${table} (consumer, source, id, topic, headers, body, reason, error, attempts, quarantined_at)
      VALUES ('c', 's', '1', 't', '{}', '', 'rejected', '', 1, ${now})`);
    await reset(client.pool);
    assert.equal(await count(db, table), 0);
  });

  test("writes outside a transaction are refused", async () => {
    const writes: Step[] = [
      (tx) => send(tx, { topic: "t" }),
      (tx) => sendAll(tx, [{ topic: "t" }]),
      (tx) => sendOnce(tx, { topic: "t", id: 1 }),
      (tx) => admit(tx, "test", "shop", "1"),
      (tx) => barrier.create(tx, "b", ["a"]),
      (tx) => barrier.ack(tx, "b", "a"),
      (tx) => barrier.grow(tx, "b", ["c"]),
      (tx) => barrier.seal(tx, "b"),
      (tx) => barrier.cancel(tx, "b"),
    ];
    for (const write of writes) await assert.rejects(async () => write(client.pool), { code: "no_transaction" });
    assert.deepEqual(await sent(client.pool), []);
  });

  test("a handler does not run in its caller's transaction", async () => {
    let answer: Promise<number> | undefined;
    const nested: Step = (tx) => {
      const receive = async (): Promise<number> => handler(tx, { consumer: "test" }, () => {})(...delivery({ topic: "t" }));
      (answer = receive()).catch(() => {});
    };
    await transaction(nested);
    await assert.rejects(async () => answer, { code: "invalid" });
  });

  test("a duplicate id is the driver's error, without the payload, until a reset", async () => {
    const again: Step = (tx) => send(tx, { topic: "t", id: "order-1", body: "card-number" });
    await transaction(again);
    await assert.rejects(transaction(again), (error) => {
      assert.ok(!(error instanceof SendoffError));
      const text = inspect(error, { depth: 9 });
      assert.match(text, /duplicate|unique/i);
      assert.doesNotMatch(text, new RegExp(`card-number|${Buffer.from("card-number").toString("hex")}`, "i"));
      return true;
    });
    await reset(client.pool);
    await transaction(again);
  });

  test("each consumer admits each source and id once", async () => {
    const keys = [["a", "s", "x"], ["b", "s", "x"], ["a", "t", "x"], ["a", "s", "X"], ["a", "s", "x "], ["a", "", AWKWARD]];
    const steps = keys.map(([consumer, source, id]): Step => (tx) => admit(tx, consumer, source, id));
    assert.deepEqual(await transaction(...steps), keys.map(() => true));
    assert.deepEqual(await transaction(...steps), keys.map(() => false));
  });

  test("two concurrent deliveries are applied once", async () => {
    const [headers, body] = delivery({ topic: "t" });
    if (dialect === "sqlite") {
      const { exited } = await startRival({ path: sqlitePath(db.url), request: [headers, body] });
      assert.equal(await receiver(effect)(headers, body), 204);
      await exited;
    } else {
      const isWaiting = async (): Promise<boolean> => (await count(db, WAITING[dialect])) > 0;
      let overlapped: Promise<void> | undefined;
      const receive = receiver(effect, () => (overlapped ??= until("the other delivery waits", isWaiting)));
      assert.deepEqual(await Promise.all([receive(headers, body), receive(headers, body)]), [204, 204]);
    }
    assert.equal(await count(db, "effects"), 1);
  });

  test("a handler that fails or rejects leaves nothing, and the retry is applied", async () => {
    const request = delivery({ topic: "t" });
    const reply: Step = (tx) => send(tx, { topic: "reply" });
    const reject: Step = () => {
      throw new Reject();
    };
    await assert.rejects(receiver(effect, reply, fail)(...request), /on purpose/);
    assert.equal(await receiver(effect, reply, reject)(...request), 422);
    assert.equal(await count(db, "effects"), 0);
    assert.equal(await receiver(effect, reply)(...request), 204);
    assert.equal(await receiver(effect, reply)(...request), 204);
    assert.equal(await count(db, "effects"), 1);
    assert.equal((await sent(client.pool)).length, 1);
  });

  if (/^(pg|mysql2|better-sqlite3|Knex)/.test(name)) {
    test("a handler's commit takes effect only with its own", async () => {
      assert.ok(client.commits);
      for (const commit of client.commits) {
        await db.query("DELETE FROM effects");
        const request = delivery({ topic: "t" });
        await assert.rejects(receiver(effect, commit, effect, commit, fail)(...request), /on purpose/);
        assert.equal(await count(db, "effects"), 0);
        assert.equal(await receiver(effect, commit, commit, effect)(...request), 204);
        assert.equal(await count(db, "effects"), 2);
      }
    });
  }

  test("a handler's commit that cannot be deferred is refused, or applied once", async () => {
    const request = delivery({ topic: "t" });
    const commit: Step = (tx) => client.execute(tx, "COMMIT /* not recognized */");
    if (dialect === "postgres") {
      return assert.rejects(receiver(effect, commit)(...request), (error) => /must not run COMMIT/.test(inspect(error)));
    }
    // Bun notices the commit, and refuses further statements.
    if (name === "Bun.SQL" && dialect === "sqlite") return assert.rejects(receiver(commit)(...request));
    for (let n = 0; n < 2; n++) assert.equal(await receiver(commit, effect)(...request), 204);
    assert.equal(await count(db, "effects"), 1);
  });

  if (/^(pg|mysql2|better-sqlite3)/.test(name)) {
    test("a handler's rollback returns to its last commit", async () => {
      const [commit, rollback] = ["COMMIT", "ROLLBACK"].map((sql): Step => (tx) => client.execute(tx, sql));
      const caught: Step = (tx) => (async () => client.execute(tx, "SELECT * FROM missing"))().catch(() => {});
      const request = delivery({ topic: "t" });
      await assert.rejects(receiver(effect, rollback, effect, commit)(...request), { code: "no_transaction" });
      assert.equal(await receiver(effect, commit, effect, caught, rollback, effect)(...request), 204);
      assert.equal(await count(db, "effects"), 2);
    });
  }

  test("a barrier grows, is sealed and continues once with its state and results", async () => {
    const state = { ship_to: AWKWARD };
    await transaction(
      (tx) => barrier.create(tx, AWKWARD, [1, AWKWARD], { continueWith: "done", state, sealed: false }),
      (tx) => barrier.ack(tx, AWKWARD, 1, { result: { invoice_id: "17" } }),
      (tx) => barrier.ack(tx, AWKWARD, AWKWARD, { error: AWKWARD }),
      (tx) => barrier.grow(tx, AWKWARD, new Set(["z"])),
    );
    assert.deepEqual(await relay(), []);
    const open = { state: "open", reason: null, epoch: 1, sealed: false, stateValue: state };
    assert.deepEqual(await barrier.status(client.pool, AWKWARD), open);
    assert.deepEqual(await barrier.results(client.pool, AWKWARD), [
      { member: AWKWARD, status: "failed", error: AWKWARD, result: null },
      { member: "1", status: "ok", error: null, result: { invoice_id: "17" } },
      { member: "z", status: "pending", error: null, result: null },
    ]);

    const last: Step = (tx) => barrier.ack(tx, AWKWARD, "z");
    await transaction((tx) => barrier.seal(tx, AWKWARD), last, last);
    assert.deepEqual((await relay()).map(({ topic, key }) => [topic, key]), [["done", AWKWARD]]);
    assert.deepEqual(await barrier.status(client.pool, AWKWARD), { ...open, state: "complete", reason: "all", sealed: true });
    assert.deepEqual(await barrier.state(client.pool, AWKWARD), state);

    await reset(client.pool);
    await assert.rejects(async () => barrier.state(client.pool, AWKWARD), { code: "not_found" });
    await assert.rejects(async () => barrier.results(client.pool, AWKWARD), { code: "not_found" });
  });

  test("a barrier ends by its policy or by cancellation", async () => {
    const policy = { atLeast: 1, counting: "successful", deadlineMs: 3_600_500, onDeadline: "continue" } as const;
    await transaction(
      (tx) => barrier.create(tx, "policy", ["a", "b", "c"], policy),
      (tx) => barrier.ack(tx, "policy", "a", { ok: false }),
      (tx) => barrier.ack(tx, "policy", "b"),
      (tx) => barrier.create(tx, "first_failure", ["a", "b"], { firstFailureEnds: true }),
      (tx) => barrier.ack(tx, "first_failure", "a", { ok: false }),
      (tx) => barrier.create(tx, "cancelled", ["a"], { continueWith: "done" }),
      (tx) => barrier.cancel(tx, "cancelled"),
    );
    assert.deepEqual(await relay(), []);
    for (const id of ["policy", "first_failure", "cancelled"]) {
      assert.equal((await barrier.status(client.pool, id))?.reason, id);
    }
    assert.equal((await barrier.results(client.pool, "policy"))[1].status, "ok");
  });

  test("a refused acknowledgement is not silent", async () => {
    const create: Step = (tx) => barrier.create(tx, "b", ["a.xml"]);
    const acknowledged = transaction(create, (tx) => barrier.ack(tx, "b", "A.xml"));
    if (dialect === "postgres") {
      await assert.rejects(acknowledged, { name: "BarrierRefused", code: "unknown_member", message: /"a\.xml"/ });
    } else {
      await acknowledged;
      // The relay's exit code reports the quarantined command.
      await relay().catch(() => {});
      assert.match(await cli("quarantine", "list", "--store", db.url), /unknown_member/);
    }
  });

  test("expired inbox records are deleted without a relay", async () => {
    const inbox = dialect === "postgres" ? "sendoff.inbox" : "sendoff_inbox";
    const old = dialect === "postgres" ? "'2020-01-01'" : "1577836800000000";
    await db.query(`INSERT INTO ${inbox} (consumer, source, id, handled_at) VALUES ('test', 'old', '1', ${old})`);
    let admitted = 0;
    while ((await count(db, `${inbox} WHERE source = 'old'`)) > 0) {
      assert.ok(admitted < 5000, "the record is still there");
      await transaction(...Array.from({ length: 10 }, (): Step => (tx) => admit(tx, "test", "new", admitted++)));
    }
    assert.equal(await count(db, inbox), admitted);
  });
}
