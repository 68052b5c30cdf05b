// A worker whose way to the database fails.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { join } from "node:path";
import { describe, test, type TestContext } from "node:test";
import pg from "pg";
import { Worker } from "sendoff";
import { allDrivers, drivers } from "./drivers.ts";
import { binary, count, isFull, until } from "./support.ts";
import { folder, orders, shop } from "./worker-support.ts";

/** A connection that it has silenced stays open, and passes nothing on, not even its close. */
async function proxy(t: TestContext, target: string) {
  const { hostname, port } = new URL(target);
  const pairs: [Socket, Socket][] = [];
  const server = createServer((near) => {
    const far = connect(Number(port), hostname);
    near.on("error", () => {}).pipe(far).on("error", () => {}).pipe(near);
    pairs.push([near, far]);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const own = (server.address() as AddressInfo).port;
  return {
    server,
    port: own,
    url: Object.assign(new URL(target), { host: `127.0.0.1:${own}` }).href,
    silence: (): Socket[] => pairs.map(([near, far]) => (far.unpipe().resume(), near.unpipe().resume())),
    cut: () => pairs.flat().forEach((socket) => socket.destroy()),
  };
}

const servers = (await allDrivers()).filter(({ dialect }) => dialect !== "sqlite");
const [postgres] = drivers;

describe("outages", { skip: !isFull && "runs in ./test full", concurrency: 4 }, () => {
  for (const driver of servers) {
    const label = `${driver.name} on ${driver.dialect}`;
    // These hide their connections, or Postgres.js does in part. Only PostgreSQL's own limits end their sessions.
    const isHidden = /Prisma|adapter|Postgres\.js|Kysely on mysql/.test(label);
    if (isHidden && driver.dialect === "mysql") continue;
    test(`${label}: a connection that goes silent is given up`, async (t) => {
      const { db, send, left, applied, stops } = await shop(t, driver);
      const way = await proxy(t, db.url);
      const client = await driver.open(way.url);
      const worker = new Worker(client.pool, { store: db.url, binary, onError() {} });
      stops.push(() => worker.stop().then(() => Promise.all([client.close(), silent?.forEach((one) => one.destroy())])).finally(way.cut));
      let silent: Socket[] | undefined;
      worker.subscribe("s", ">", async (tx, { id }) => {
        await client.execute(tx, `INSERT INTO effects (subscriber, id, k) VALUES ('s', '${id}', '')`);
        silent ??= way.silence();
      }, { timeoutMs: 2000 });
      await worker.start();
      await send(...orders(0, 1));
      await left(0);
      assert.deepEqual(await applied("s"), ["m0"]);
      if (isHidden) return;

      // Now the BEGIN gets no answer.
      silent = way.silence();
      await send(...orders(1, 2));
      await left(0);
      await until("the silent connections are closed", () => silent!.every((one) => one.destroyed));
    });
  }

  test("handlers that fill PgBouncer's pool are ended at their timeout", async (t) => {
    const { db, send, left, stops } = await shop(t, postgres);
    const free = await proxy(t, db.url);
    free.server.close();
    const { hostname, port, username, password } = new URL(db.url);
    const config = join(folder(t), "pgbouncer.ini");
    const lines = ["[databases]", `* = host=${hostname} port=${port} user=${username} ${password && `password=${password}`}`, "[pgbouncer]"];
    lines.push("listen_addr = 127.0.0.1", `listen_port = ${free.port}`, "unix_socket_dir =", "auth_type = any");
    lines.push("pool_mode = transaction", "default_pool_size = 1", process.getuid!() === 0 ? "user = nobody" : "");
    writeFileSync(config, lines.join("\n"));
    const bouncer = spawn("pgbouncer", [config], { env: { PATH: `${process.env["PATH"]}:/usr/sbin` }, stdio: "ignore" });
    const pool = new pg.Pool({ connectionString: free.url });
    const worker = new Worker(pool, { store: db.url, binary, onError() {} });
    stops.push(() => worker.stop().then(() => (pool.on("error", () => {}), bouncer.kill("SIGKILL"), pool.end())));
    let calls = 0;
    await worker.subscribe("s", ">", (tx) => calls++ > 1 || tx.query("SELECT pg_sleep(200)"), { timeoutMs: 1000 }).start();
    await send(...orders(0, 2));
    await left(0);
    assert.equal(await count(db, "sendoff.inbox"), 2);
    assert.deepEqual((await pool.query("SHOW statement_timeout")).rows, [{ statement_timeout: "0" }]);
  });

  for (const driver of drivers.slice(0, 2)) {
    test(`${driver.dialect}: start resolves during an outage, and the worker begins when it ends`, async (t) => {
      const { db, worker, record, send, left, applied, errors } = await shop(t, driver);
      const way = await proxy(t, db.url);
      way.server.close();
      const [kept, stopped] = [1, 2].map(() => worker({ store: way.url }).subscribe("s", ">", record("s")));
      await Promise.all([kept.start(), stopped.start()]);
      assert.match(String(errors), /not ready after 10 s, and keeps trying/);
      await stopped.stop();
      await send(...orders(0, 1));
      way.server.listen(way.port, "127.0.0.1");
      await left(0);
      assert.deepEqual(await applied("s"), ["m0"]);
    });
  }
});
