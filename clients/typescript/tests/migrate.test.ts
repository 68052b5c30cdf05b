// Migrating a PostgreSQL database that is in use.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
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
