// Behaviour that is particular to one database or driver.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { after, before, describe, test } from "node:test";
import mysql from "mysql2/promise";
import pg from "pg";
import { admit, barrier, configure, handler, migrate, Reject, send, sendAll } from "sendoff";
import { delivery, sent } from "sendoff/testing";
import { cli, count, isFull, type Scratch, scratch } from "./support.ts";

describe("PostgreSQL", () => {
  let db: Scratch;
  let client: pg.Client;

  before(async () => {
    db = await scratch("postgres");
    client = new pg.Client(db.url);
    await client.connect();
    await migrate(client);
  });

  after(async () => {
    await client.end();
    await db.drop();
  });

  test("a client is refused before BEGIN and after COMMIT", async () => {
    await assert.rejects(send(client, { topic: "t" }), { code: "no_transaction" });
    await client.query("BEGIN");
    await send(client, { topic: "t" });
    await client.query("COMMIT");
    await assert.rejects(send(client, { topic: "t" }), { code: "no_transaction" });
    assert.equal(await count(db, "sendoff.outbox"), 1);
  });

  test("a write keeps its place before a COMMIT, and is refused behind one", async () => {
    await client.query("BEGIN");
    const sends = ["1", "2"].map((id) => send(client, { topic: "queued", id }));
    const commit = client.query("COMMIT");
    await assert.rejects(send(client, { topic: "queued" }), { code: "no_transaction" });
    await Promise.all([...sends, commit]);
    assert.deepEqual((await sent(client, { topic: "queued" })).map(({ id }) => id), ["1", "2"]);
  });

  test("a handler's connection refuses queries once the handler has finished", async (t) => {
    const pool = new pg.Pool({ connectionString: db.url });
    t.after(() => pool.end());
    const lent: pg.PoolClient[] = [];
    await handler(pool, { consumer: "test" }, (tx) => lent.push(tx))(...delivery({ topic: "t" }));
    await assert.rejects(lent[0].query("SELECT 1"), { code: "no_transaction" });
  });

  test("another copy of the package shares the settings and the errors", async (t) => {
    const require = createRequire(import.meta.url);
    for (const path of Object.keys(require.cache)) if (path.includes("/sendoff/dist/")) delete require.cache[path];
    const copy = require("sendoff") as typeof import("sendoff");
    assert.notEqual(copy.Reject, Reject);
    const pool = new pg.Pool({ connectionString: db.url });
    t.after(() => (configure({ source: "app" }), pool.end()));
    copy.configure({ source: "copy" });
    const request = delivery({ topic: "t" });
    assert.equal(request[0]["sendoff-source"], "copy");
    assert.equal(await handler(pool, { consumer: "test" }, () => Promise.reject(new copy.Reject()))(...request), 422);
    class Own extends Reject {}
    assert.deepEqual([new Own() instanceof copy.Reject, new Own() instanceof Own, new Reject() instanceof Own], [true, true, false]);
  });

  test("a handler refuses a single client", () => {
    assert.throws(() => handler(client, { consumer: "test" }, () => {}), /pass a pool/);
  });

  test("barrier calls return results, keep tenants apart, and leave the transaction usable", async (t) => {
    await client.query("BEGIN");
    t.after(() => client.query("ROLLBACK"));
    const acme = { tenant: "acme" };
    const created = await barrier.create(client, "b", ["a"], { ...acme, sealed: false });
    assert.deepEqual(created, { id: "b", existing: false, differs: false, complete: false });
    await assert.rejects(barrier.create(client, "b", ["x"], { ...acme, strict: true }), { code: "conflict" });
    await assert.rejects(barrier.ack(client, "b", "a"), { code: "not_found" });
    await assert.rejects(barrier.results(client, "b"), { code: "not_found" });
    assert.equal((await barrier.grow(client, "b", ["a", "c"], acme))?.members, 1);
    await barrier.seal(client, "b", acme);
    await assert.rejects(barrier.grow(client, "b", ["d"], acme), { code: "conflict" });
    assert.equal((await barrier.ack(client, "b", "a", acme))?.complete, false);
    assert.equal((await barrier.ack(client, "b", "a", { ...acme, ok: false }))?.conflict, true);
    assert.equal((await barrier.ack(client, "b", "c", acme))?.complete, true);
    assert.equal((await barrier.results(client, "b", acme)).length, 2);
  });

  test("another schema can be configured", async (t) => {
    await cli("migrate", "--store", db.url, "--schema", "Shop 2");
    configure({ schema: "Shop 2" });
    t.after(() => configure({ schema: "sendoff" }));
    await client.query("BEGIN");
    await send(client, { topic: "t", id: "elsewhere" });
    await admit(client, "test", "shop", "1");
    await barrier.create(client, "b", ["a"]);
    await client.query("COMMIT");
    assert.deepEqual((await sent(client)).map(({ id }) => id), ["elsewhere"]);
    for (const table of ["outbox", "inbox", "barrier"]) assert.equal(await count(db, `"Shop 2".${table}`), 1);
    await assert.rejects(migrate(client), /sendoff migrate --schema/);
  });

  if (isFull) {
    test("a Knex transaction that was rolled back is refused", async (t) => {
      const knex = (await import("knex")).default({ client: "pg", connection: db.url });
      t.after(() => knex.destroy());
      const tx = await knex.transaction();
      await tx.rollback();
      await assert.rejects(send(tx, { topic: "t" }), { code: "no_transaction" });
      const hook = handler(knex, { consumer: "test" }, (own) => own.rollback());
      await assert.rejects(hook(...delivery({ topic: "t" })));
    });
  }
});

test("MySQL migrations take turns, and a failed one releases its lock", async (t) => {
  const db = await scratch("mysql");
  const pool = mysql.createPool(db.url);
  t.after(() => pool.end().then(db.drop));
  await db.query("CREATE TABLE sendoff_schema_version (unexpected integer)");
  await assert.rejects(migrate(pool), { code: "ER_BAD_FIELD_ERROR" });
  const isFree = "SELECT IS_FREE_LOCK(CONCAT('sendoff_migrate_', CRC32(DATABASE()))) AS free";
  assert.deepEqual(await db.query(isFree), [{ free: 1 }]);

  await db.query("DROP TABLE sendoff_schema_version");
  await Promise.all([migrate(pool), migrate(pool), migrate(pool)]);
  assert.equal(await count(db, "information_schema.triggers WHERE trigger_schema = DATABASE()"), 1);
});

for (const dialect of ["postgres", "mysql"] as const) {
  test(`single connections to ${dialect} can migrate at once, whatever their session settings`, async (t) => {
    const db = await scratch(dialect);
    const connections = await Promise.all(
      [1, 2, 3].map(async () => {
        if (dialect === "mysql") return mysql.createConnection(db.url);
        const client = new pg.Client(db.url);
        await client.connect();
        return client;
      }),
    );
    t.after(() => Promise.all(connections.map((one) => one.end())).then(db.drop));
    await db.query("CREATE TABLE orders (id integer)");
    for (const one of connections as pg.Client[]) {
      await one.query(dialect === "mysql" ? "SET autocommit = 0" : "SET default_transaction_isolation = serializable");
      await one.query("SELECT * FROM orders");
    }
    await Promise.all(connections.map((one) => migrate(one)));
    assert.doesNotMatch(await cli("migrate", "--store", db.url), /migrated from/);
  });
}

test("a JSON encoder writes messages, but not barrier commands", async (t) => {
  const db = await scratch("mysql");
  const connection = await mysql.createConnection(db.url);
  t.after(() => (configure({ jsonEncoder: undefined }), connection.end().then(db.drop)));
  await migrate(connection);
  await connection.beginTransaction();
  configure({ jsonEncoder: () => undefined as never });
  await assert.rejects(send(connection, { topic: "t", json: 1 }), /jsonEncoder must be a string/);
  configure({ jsonEncoder: (value) => `{"text":"${value}"}` });
  configure({ source: "app" });
  await send(connection, { topic: "t", json: 1n });
  await barrier.create(connection, "b", ["a"], { state: [1] });
  await connection.commit();
  assert.deepEqual((await sent(connection))[0].json(), { text: "1" });
  await cli("relay", "--store", db.url, "--to", "stdout:", "--once");
  assert.deepEqual(await barrier.state(connection, "b"), [1]);
});

test("a batch is one statement on mysql2, which does not stay prepared", async (t) => {
  const db = await scratch("mysql");
  const connection = await mysql.createConnection(db.url);
  t.after(() => connection.end().then(db.drop));
  await migrate(connection);
  await connection.beginTransaction();
  const batch = Array.from({ length: 50 }, () => ({ topic: "t" }));
  async function counters(): Promise<number[]> {
    const [rows] = await connection.query<mysql.RowDataPacket[]>("SHOW SESSION STATUS LIKE 'Com_stmt_%'");
    return ["execute", "close"].map((name) => Number(rows.find((row) => row["Variable_name"] === `Com_stmt_${name}`)?.["Value"]));
  }
  const [executed, closed] = await counters();
  await sendAll(connection, batch);
  assert.deepEqual(await counters(), [executed + 1, closed + 1]);
  await Promise.all([sendAll(connection, batch), sendAll(connection, batch), sendAll(connection, batch)]);
  assert.equal((await sent(connection)).length, 200);
});

test("mysql2 needs BEGIN, or autocommit turned off", async (t) => {
  const db = await scratch("mysql");
  const connection = await mysql.createConnection(db.url);
  t.after(() => connection.end().then(db.drop));
  await assert.rejects(send(connection, { topic: "t" }), { code: "no_transaction" });
  await migrate(connection);
  await connection.beginTransaction();
  await send(connection, { topic: "t" });
  await connection.commit();
  await assert.rejects(send(connection, { topic: "t" }), { code: "no_transaction" });
  await connection.query("SET autocommit = 0");
  await send(connection, { topic: "t" });
  await connection.commit();
  assert.equal(await count(db, "sendoff_outbox"), 2);
});

for (const pipelining of [false, true]) {
  test(`mysql2 refuses a write behind a ROLLBACK or a deadlock, ${pipelining ? "with" : "without"} pipelining`, async (t) => {
    const db = await scratch("mysql");
    const connection = await mysql.createConnection({ uri: db.url, pipelining });
    t.after(() => connection.end().then(db.drop));
    await migrate(connection);
    const refused = (): Promise<void> => assert.rejects(send(connection, { topic: "t" }), { code: "no_transaction" });
    // The second time, the statement is already prepared.
    for (let round = 0; round < 2; round++) {
      await connection.query("BEGIN");
      await Promise.all([connection.query("ROLLBACK"), refused(), refused()]);
    }

    // InnoDB rolls back the transaction that has written less.
    await db.query("CREATE TABLE locks (id integer PRIMARY KEY)");
    await db.query("BEGIN");
    await db.query("INSERT INTO locks VALUES (1), (3), (4), (5), (6)");
    await connection.query("BEGIN");
    await connection.query("INSERT INTO locks VALUES (2)");
    await Promise.all([
      assert.rejects(connection.query("INSERT INTO locks VALUES (1)"), { code: "ER_LOCK_DEADLOCK" }),
      refused(),
      db.query("INSERT INTO locks VALUES (2)"),
    ]);
    await db.query("ROLLBACK");
    assert.deepEqual(await sent(connection), []);
  });
}
