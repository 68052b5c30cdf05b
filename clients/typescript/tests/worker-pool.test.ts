// The relay connects as the application's pool does.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, test, type TestContext } from "node:test";
import pg from "pg";
import { barrier, type Connection, Worker } from "sendoff";
import { allDrivers } from "./drivers.ts";
import { type Server, startServer } from "./server.ts";
import { binary, cli, count, isFull, until } from "./support.ts";
import { folder as temporaryFolder, lastRelay, recordingLogger, shop } from "./worker-support.ts";

process.env["SENDOFF_LOG_LEVEL"] = "warn";

for (const driver of await allDrivers()) {
  test(`${driver.name} on ${driver.dialect}: a store on another database is refused, and drain leaves it alone`, async (t) => {
    const [own, other] = [await shop(t, driver), await shop(t, driver)];
    const { logger } = recordingLogger();
    const worker = own.worker({ store: other.db.url, logger }).subscribe("s", "t", () => {});
    if (driver.dialect !== "postgres") {
      for (const { client } of [own, other]) await client.transaction((tx) => barrier.create(tx, "b", ["a"]));
      const isHidden = driver.dialect === "mysql" && /Kysely|Prisma/.test(driver.name);
      await (isHidden ? assert.rejects(worker.drain(), /does not reach the drained database/) : worker.drain());
      assert.deepEqual([await count(own.db, own.outbox), await count(other.db, other.outbox)], [isHidden ? 1 : 0, 1]);
    }
    await assert.rejects(worker.start(), /the application's pool uses/);
  });
}

test("a + in pg's URL is a space, and a parameter that pg ignores has no effect", async (t) => {
  const { db, send, left, stops } = await shop(t, (await allDrivers())[0]);
  const url = new URL(db.url);
  url.searchParams.set("options", "-c search_path=public");
  url.searchParams.set("dbname", "absent");
  const pool = new pg.Pool({ connectionString: url.href });
  const worker = new Worker(pool, { binary }).subscribe("s", ">", () => {});
  stops.push(() => worker.stop().then(() => pool.end()));
  await worker.start();
  await send({ topic: "t" });
  await left(0);
});

describe("on a server with a socket and passwords", { skip: !isFull && "runs in ./test full" }, () => {
  let db: Server;
  before(async () => {
    db = await startServer("postgres");
    await cli("migrate", "--store", db.url);
    await db.query("CREATE ROLE shop SUPERUSER LOGIN");
  });
  after(() => db.drop());

  async function start(t: TestContext, pool: Connection, close: () => unknown) {
    const worker = new Worker(pool, { binary, logger: recordingLogger().logger }).subscribe("s", ">", () => {});
    t.after(() => worker.stop().then(close));
    await worker.start();
    return worker;
  }

  async function handleOne(): Promise<void> {
    const handled = await count(db, "sendoff.inbox");
    await db.query("SELECT sendoff.send('t')");
    await until("it is handled", async () => (await count(db, "sendoff.inbox")) > handled);
  }

  test("pg's forms of a socket, in spite of PGHOSTADDR", async (t) => {
    process.env["PGHOSTADDR"] = "not an address";
    t.after(() => delete process.env["PGHOSTADDR"]);
    const { folder, port } = db;
    for (const connectionString of [
      `postgres://postgres:first@/postgres?host=${folder}&port=${port}`,
      `pg://postgres:first@${encodeURIComponent(folder)}:${port}`,
      `socket://postgres:first@${folder}?db=postgres&port=${port}`,
    ]) {
      const pool = new pg.Pool({ connectionString });
      const worker = await start(t, pool, () => pool.end());
      await handleOne();
      await worker.stop();
    }
  });

  test("the path of Postgres.js is used, or the start asks for store", async (t) => {
    const { default: postgres } = await import("postgres");
    const sql = postgres({ path: `${db.folder}/.s.PGSQL.${db.port}`, user: "postgres", password: "first", database: "postgres" });
    await start(t, sql, () => sql.end());
    await handleOne();
    await assert.rejects(start(t, postgres({ path: `${db.folder}/proxy` }), () => {}), /option `store`/);
  });

  test("the start names the TLS settings that need store", async (t) => {
    const ssl = { minVersion: "TLSv1.3", key: "secret", servername: "other.invalid", checkServerIdentity: () => new Error() } as const;
    const pool = new pg.Pool({ connectionString: db.url, ssl });
    await assert.rejects(start(t, pool, () => pool.end()), /pool's ssl\.key, ssl\.servername, ssl\.checkServerIdentity: .*option `store`/);
  });

  test("the relay reconnects after its file of certificates is deleted", async (t) => {
    const data = join(db.folder, "data");
    const request = "req -x509 -newkey rsa:2048 -nodes -keyout server.key -out server.crt -subj /CN=localhost -addext subjectAltName=DNS:localhost";
    execFileSync("openssl", request.split(" "), { cwd: data, uid: statSync(data).uid, stdio: "ignore" });
    await db.query("ALTER SYSTEM SET ssl = on");
    await db.restart();

    const temporary = temporaryFolder(t);
    const usual = tmpdir();
    process.env["TMPDIR"] = temporary;
    t.after(() => (process.env["TMPDIR"] = usual));
    const pool = new pg.Pool({ connectionString: db.url.replace("127.0.0.1", "localhost"), ssl: { ca: readFileSync(join(data, "server.crt")) } });
    await start(t, pool, () => pool.end());

    for (const interrupt of [db.restart, () => lastRelay().kill("SIGKILL")]) {
      rmSync(join(temporary, readdirSync(temporary)[0]), { recursive: true });
      await interrupt();
      await handleOne();
    }
  });

  let password: string;
  const login = () => ({ host: "127.0.0.1", port: db.port, user: "shop", database: "postgres" });
  const pools: Record<string, () => Promise<[Connection, () => unknown]>> = {
    async pg() {
      const pool = new pg.Pool({ ...login(), password: async () => password });
      return [pool, () => pool.end()];
    },
    async Knex() {
      let issued: string;
      const connection = () => ({ ...login(), password: (issued = password), expirationChecker: () => issued !== password });
      const knex = (await import("knex")).default({ client: "pg", connection });
      return [knex, () => knex.destroy()];
    },
    async "Knex on a pool of pg"() {
      const connectionPool = new pg.Pool({ ...login(), password: () => password });
      const knex = (await import("knex")).default({ client: "pg", connectionPool });
      return [knex, () => knex.destroy().then(() => connectionPool.end())];
    },
    async Sequelize() {
      const sequelize = new (await import("sequelize")).Sequelize({ ...login(), username: "shop", dialect: "postgres", logging: false });
      sequelize.addHook("beforeConnect", (config: object) => void Object.assign(config, { password }));
      return [sequelize, () => sequelize.close()];
    },
  };
  for (const [name, open] of Object.entries(pools)) {
    test(`${name}: the worker is not ready until the pool has the new password`, async (t) => {
      await db.query(`ALTER ROLE shop PASSWORD '${(password = "old")}'`);
      const worker = await start(t, ...(await open()));
      assert.equal(worker.isReady, true);
      await db.query("ALTER ROLE shop PASSWORD 'new +@&'");
      await db.restart();
      await until("it is not ready", () => !worker.isReady);
      password = "new +@&";
      await until("it is ready", () => worker.isReady);
      await handleOne();
      lastRelay().kill("SIGKILL");
      await handleOne();
    });
  }
});
