// Runs the table of handler cases on every driver and entry point.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { describe, mock, test, type TestContext } from "node:test";
import { SpanStatusCode } from "@opentelemetry/api";
import { barrier, type Connection, type Delivery, handler, Reject } from "sendoff";
import { delivery } from "sendoff/testing";
import { type Case, cases, compile, type Entry, forDriver, holds } from "./cases.ts";
import { allDrivers, type Driver } from "./drivers.ts";
import { count, isFull, scratch, until } from "./support.ts";
import { exporter } from "./tracing.ts";
import { shop } from "./worker-support.ts";

/** Outcomes that a driver cannot have. */
const EXCEPTIONS: Record<string, string> = {
  "Bun.SQL on sqlite really commits": "Bun refuses every statement after the commit, so the delivery fails",
};

Object.assign(process.env, { SENDOFF_RELAY_BACKOFF_FIRST: "10ms", SENDOFF_RELAY_POLL: "20ms" });
const log = mock.method(console, "error", () => {});
// Sequelize warns of every rollback on a closed connection.
mock.method(console, "warn", () => {});
const isTimed = ({ steps }: Case): boolean => steps.some((step) => step.startsWith("outlast"));
/** The default run leaves to the worker only what a webhook cannot show. */
const isQuick = (one: Case, entry: Entry): boolean =>
  entry === "webhook" ? !one.steps.includes("take 6 s") : isTimed(one) || one.needs.some((need) => ["batches", "worker", "serializable"].includes(need));
const spansOf = (id: string) => exporter.getFinishedSpans().filter(({ attributes }) => attributes["messaging.message.id"] === id);
const drivers = await allDrivers();

// A synchronous handler that takes long would stall the others' timeouts.
for (const isSqlite of [false, true]) {
  describe(isSqlite ? "handler cases on SQLite" : "handler cases on servers", { concurrency: isSqlite ? 1 : 4 }, () => {
    for (const driver of drivers.filter(({ dialect }) => (dialect === "sqlite") === isSqlite)) {
      test(`${driver.name} on ${driver.dialect}`, (t) => runAll(t, driver));
    }
  });
}

async function runAll(t: TestContext, driver: Driver): Promise<void> {
  const { name, dialect } = driver;
  const { db, client, worker, send, outbox, deliveries, stops } = await shop(t, driver);
  await db.query(`CREATE TABLE stock (id integer PRIMARY KEY, units integer ${dialect === "postgres" ? "UNIQUE INITIALLY DEFERRED" : ""})`);
  await db.query("INSERT INTO stock VALUES (1, 0)");
  await client.transaction((tx) => barrier.create(tx, "cancelled", ["a"]));
  await client.transaction((tx) => barrier.cancel(tx, "cancelled"));
  const otherDb = await scratch(dialect);
  const other = await driver.open(otherDb.url);
  stops.push(() => Promise.resolve(other.close()).then(otherDb.drop));

  let work: (tx: Connection, message: Delivery, attempt?: number) => unknown;
  let report: (error: unknown) => void;
  const running = worker({ concurrency: 1, onError: (error, { message }) => message && report(error) });
  for (const [topic, options] of Object.entries({ plain: { batchMax: 3 }, timed: { timeoutMs: 500 }, strict: { isolation: "serializable" as const } })) {
    running.subscribe(topic, topic, (tx, message, { attempt }) => work(tx, message, attempt) as never, options);
  }

  async function inOtherTransaction(deliver: () => Promise<unknown>): Promise<void> {
    let delivered: Promise<unknown> | undefined;
    function inside(): unknown {
      delivered = deliver();
      return client.sync ? assert.fail("roll back") : delivered.then(() => assert.fail("roll back"));
    }
    await assert.rejects(async () => other.transaction(inside), /roll back/);
    await delivered;
  }

  /** Returns false if the relay did not form the batch, which depends on timing. */
  async function check(one: Case, entry: Entry): Promise<boolean> {
    const retried = Promise.withResolvers<void>();
    const scene = { dialect, db, client, retried: retried.promise, background: [] };
    const steps = compile(one.steps, scene);
    const topic = isTimed(one) ? "timed" : one.needs.includes("serializable") ? "strict" : "plain";
    const isBatch = one.needs.includes("batches");
    // Messages get their roles as they arrive. The relay delivers the first at once, by itself.
    const roles = isBatch ? ["idle", "before", "steps", "after"] : ["steps"];
    const messages = roles.map(() => ({ topic, id: randomUUID() }));
    const seen: { tx: Connection; id: string }[] = [];
    let first = "applied";
    work = (tx, { id }, attempt) => {
      // A postponement is not reported, and uses no attempt.
      if (first === "applied" && !isBatch && attempt === 1 && spansOf(id).length > 0 && seen.length > 0) first = "postponed";
      if (!seen.some((call) => call.id === id)) seen.push({ tx, id });
      const role = roles[seen.findIndex((call) => call.id === id)];
      if (role !== "steps") return compile(role === "idle" ? [] : ["commit", `write ${role}`], scene)(tx);
      return first === "applied" ? steps(tx) : compile(["write retry"], scene)(tx);
    };
    report = (error) => void (seen.length > 0 && (first = error instanceof Reject ? "rejected" : "failed"));
    const hook = handler(client.pool, { consumer: topic }, (tx, given) => work(tx, given) as never);
    const post = (message = messages[0]): Promise<number> => hook(...delivery(message));
    async function deliver(): Promise<void> {
      if (entry === "drain") await running.drain();
      else if (entry === "worker") await until("it is handled", async () => (await count(db, `${outbox} WHERE quarantined_at IS NULL`)) === 0, 10);
      else if ((await post()) === 422) throw new Reject();
    }

    if (entry !== "webhook") await send(...messages);
    const deliverFirst = (): Promise<void> => (entry === "worker" ? deliver() : deliver().catch(report));
    await (one.needs.includes("outer transaction") ? inOtherTransaction(deliverFirst) : deliverFirst());
    if (entry === "worker") {
      const { id } = seen[roles.indexOf("steps")];
      if ((await count(db, `${deliveries} WHERE id = '${id}' AND quarantined_at IS NOT NULL`)) > 0) first = "rejected";
      assert.equal(spansOf(id)[0].status.code === SpanStatusCode.ERROR, ["failed", "rejected"].includes(one.first));
    }
    // A worker has already made its retry.
    assert.equal(first, (entry === "worker" && one.retry) || one.first);
    if (first === "failed") await (one.retry === "rejected" ? assert.rejects(deliver(), Reject) : deliver());
    retried.resolve();
    await Promise.all(scene.background);
    if (first !== "rejected" && one.retry !== "rejected") {
      work = () => assert.fail("applied again");
      for (const message of messages) assert.equal(await post(message), 204);
    }
    assert.deepEqual((await db.query("SELECT id FROM effects ORDER BY id")).map((row) => row["id"]), one.rows);
    if (one.steps.includes("fail after commit")) assert.ok(log.mock.calls.some((call) => /after the commit/.test(call.arguments[0])));

    // These wait for any transaction that is left.
    const open = "pg_stat_activity WHERE datname = current_database() AND xact_start < now()";
    if (dialect === "postgres") await until("no transaction is left", async () => (await count(db, open)) === 0, 10);
    if (dialect === "mysql") await Promise.all(["LOCK TABLES effects WRITE", "UNLOCK TABLES"].map(db.query));
    await client.transaction((tx) => client.execute(tx, "DELETE FROM effects"));
    return !isBatch || seen[1].tx === seen[2].tx;
  }

  for (const entry of ["webhook", "drain", "worker"] as const) {
    if (entry === "worker") await running.start();
    for (const one of cases.map((given) => forDriver(given, name, dialect, client))) {
      if ([one.first, one.retry].includes("rejected") && !holds("reject", entry, name, dialect, client)) continue;
      if (one.needs.map((need) => holds(need, entry, name, dialect, client)).includes(false)) continue;
      if (!isFull && !isQuick(one, entry)) continue;
      const exception = EXCEPTIONS[`${name} on ${dialect} ${one.name}`];
      if (exception) t.diagnostic(`not run: ${one.name}: ${exception}`);
      else await until("it has run", () => check(one, entry)).catch((cause: unknown) => assert.fail(new Error(`${entry}: ${one.name}`, { cause })));
    }
  }
}
