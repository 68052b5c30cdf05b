// Migrating a database that is in use.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import mysql from "mysql2/promise";
import pg from "pg";
import { migrate, schema } from "sendoff";
import { cli, count, type Scratch, scratch, until } from "./support.ts";

async function database(t: TestContext): Promise<[Scratch, ...pg.Client[]]> {
  const db = await scratch("postgres");
  const clients = [new pg.Client(db.url), new pg.Client(db.url)];
  await Promise.all(clients.map((client) => client.connect()));
  t.after(async () => {
    await Promise.all(clients.map((client) => client.end()));
    await db.drop();
  });
  return [db, ...clients];
}

test("a waiting upgrade lets relays and barriers work", async (t) => {
  const [db, client, reader] = await database(t);
  await db.query(schema("postgres").slice(0, 10).join("\n"));
  await reader.query("BEGIN; SELECT FROM sendoff.outbox");
  const upgrade = migrate(client);
  const sleeping = "pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";
  await until("the upgrade waits", async () => (await count(db, sleeping)) > 0);
  await db.query("SET lock_timeout = '30s'");
  await db.query("SELECT pg_advisory_xact_lock(7236834120711234150); DELETE FROM sendoff.relay");
  await db.query("SELECT sendoff.barrier_create('batch', ARRAY['a'])");
  await reader.query("COMMIT");
  await upgrade;
  assert.match(await cli("migrate", "--store", db.url), /already/);
});

test("an upgrade that waits for a MySQL backup lets workers through, and changes no setting", async (t) => {
  const db = await scratch("mysql");
  const connections = await Promise.all([1, 2, 3].map(() => mysql.createConnection(db.url)));
  t.after(() => Promise.all(connections.map((connection) => connection.end())).then(db.drop));
  const [client, backup, worker] = connections as [mysql.Connection, mysql.Connection, mysql.Connection];

  await client.query("SET lock_wait_timeout = 77");
  await migrate(client);
  await client.query("ALTER TABLE sendoff_outbox_outcome DROP COLUMN message_seq");
  await client.query("DELETE FROM sendoff_schema_version WHERE version > 10");

  await backup.query("BEGIN");
  await backup.query("SELECT count(*) FROM sendoff_outbox_outcome");
  const upgrade = migrate(client);
  const waiting = "information_schema.processlist WHERE db = DATABASE() AND state LIKE '%metadata lock'";
  await until("the upgrade waits", async () => (await count(db, waiting)) > 0);

  await worker.query("SET lock_wait_timeout = 15");
  await worker.query("DELETE FROM sendoff_outbox_outcome");
  await backup.query("COMMIT");
  await upgrade;

  await worker.query("SELECT message_seq FROM sendoff_outbox_outcome");
  const [settings] = await client.query("SELECT @@lock_wait_timeout AS seconds");
  assert.deepEqual(settings, [{ seconds: 77 }]);
});

test("migrate changes only its own privileges, and no setting", async (t) => {
  const [db, client] = await database(t);
  await client.query(`CREATE SCHEMA sendoff; GRANT USAGE ON SCHEMA sendoff TO PUBLIC;
    CREATE FUNCTION sendoff.tax() RETURNS int SECURITY DEFINER RETURN 19; SET standard_conforming_strings = off`);
  const open = `SELECT proname FROM pg_proc WHERE pronamespace = 'sendoff'::regnamespace AND prosecdef
    AND has_function_privilege('public', oid, 'EXECUTE') AND has_schema_privilege('public', pronamespace, 'USAGE')`;
  await client.query("BEGIN");
  await migrate(client);
  assert.equal((await client.query("SHOW standard_conforming_strings")).rows[0].standard_conforming_strings, "off");
  await client.query("COMMIT");
  assert.deepEqual(await db.query(open), [{ proname: "tax" }]);

  // As after a restore with --no-acl.
  await db.query("UPDATE pg_proc SET proacl = NULL WHERE pronamespace = 'sendoff'::regnamespace");
  await migrate(client);
  assert.deepEqual(await db.query(open), [{ proname: "tax" }]);
});
