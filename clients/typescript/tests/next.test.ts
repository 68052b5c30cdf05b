// Installs and runs example-next. Only `./test full` does.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";
import { binary, cli, count, environment, isFull, scratch, until } from "./support.ts";

const NEXT = "node_modules/next/dist/bin/next";

test("Next.js", { skip: !isFull }, async (suite) => {
  // Outside the tests' folder, whose packages would hide a gap in the standalone output.
  const folder = mkdtempSync(join(tmpdir(), "sendoff-"));
  const [app, deployed, launched] = ["app", "deployed", "launched"].map((name) => join(folder, name));
  const db = await scratch("postgres");
  suite.after(() => (rmSync(folder, { recursive: true }), db.drop()));
  await cli("migrate", "--store", db.url);
  await db.query("CREATE TABLE bills (id text PRIMARY KEY, state text)");

  const offline = { NEXT_TELEMETRY_DISABLED: "1", CHECKPOINT_DISABLE: "1", PRISMA_SCHEMA_ENGINE_BINARY: "/usr/bin/false" };
  const env = { ...environment, ...offline, DATABASE_URL: db.url, HOSTNAME: "127.0.0.1" };
  const run = (program: string, ...words: string[]) => promisify(execFile)(program, words, { cwd: app, env, timeout: 900_000 });
  cpSync("example-next", app, { recursive: true });
  await run("npm", "install", "--ignore-scripts", "--prefer-offline");
  await run("node_modules/.bin/prisma", "generate");
  cpSync(new URL(".", import.meta.resolve("sendoff/package.json")), join(app, "node_modules/sendoff"), { recursive: true });
  const platform = join(app, `node_modules/sendoff-cli-${process.platform}-${process.arch}`);
  mkdirSync(platform);
  writeFileSync(join(platform, "sendoff"), `#!/bin/sh\necho "$0" >"${launched}"\nexec "${binary}" "$@"\n`, { mode: 0o755 });

  async function start(t: TestContext, cwd: string, words: string[], variables: object = {}) {
    // The standalone server takes port 0 to mean 3000.
    const probe = createServer().listen(0, "127.0.0.1");
    await once(probe, "listening");
    const PORT = String((probe.address() as AddressInfo).port);
    await once(probe.close(), "close");
    const server = spawn(process.execPath, words, { cwd, env: { ...env, ...variables, PORT }, stdio: ["ignore", "ignore", "inherit"] });
    const exited = once(server, "exit");
    const stop = () => (server.kill("SIGTERM"), exited);
    t.after(stop);
    const url = `http://127.0.0.1:${PORT}/orders`;
    await until("the server answers", () => (assert.equal(server.exitCode, null), fetch(url).then(() => true, () => false)));
    return { stop, order: async () => assert.equal((await fetch(url, { method: "POST" })).status, 202) };
  }

  await suite.test("the standalone output has the binary, and lets a handler finish at SIGTERM", async (t) => {
    await run(NEXT, "build");
    assert.ok(!existsSync(launched), "the build started a worker");
    cpSync(join(app, ".next/standalone"), deployed, { recursive: true, verbatimSymlinks: true });
    const { order, stop } = await start(t, deployed, ["server.js"], { NEXT_MANUAL_SIG_HANDLE: "1" });
    await db.query("BEGIN; LOCK bills");
    await order();
    await until("the handler waits", async () => (await count(db, "pg_locks WHERE relation = 'bills'::regclass AND NOT granted")) === 1);
    const exited = stop();
    await setTimeout(1000);
    await db.query("COMMIT");
    assert.deepEqual(await exited, [0, null]);
    assert.equal(await count(db, "bills"), 1);
    assert.match(readFileSync(launched, "utf8"), /deployed\/node_modules/);
  });

  await suite.test("dev mode picks up an edited handler", async (t) => {
    const { order } = await start(t, app, [NEXT, "dev", "--hostname", "127.0.0.1"]);
    async function bill(): Promise<unknown> {
      await db.query("DELETE FROM bills");
      await order();
      await until("the order is billed", async () => (await count(db, "bills")) === 1);
      return (await db.query("SELECT state FROM bills"))[0]["state"];
    }
    assert.equal(await bill(), "open");
    const source = readFileSync(join(app, "worker.ts"), "utf8");
    for (const state of ["due", "paid"]) {
      writeFileSync(join(app, "worker.ts"), source.replace('"open"', `"${state}"`));
      await until("the new handler runs", async () => (await bill()) === state);
      // An old worker would take some of these.
      for (let i = 0; i < 10; i++) assert.equal(await bill(), state);
    }
  });
});
