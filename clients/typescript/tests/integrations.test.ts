// Other people's tools and frameworks. Only `./test full` installs them.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { describe, test, type TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import { inspect, promisify } from "node:util";
import { barrier, type Connection, handler, migrate, schema, send, sendAll, sendOnce, Worker } from "sendoff";
import { delivery, sent } from "sendoff/testing";
import { binary, cli, count, environment, isFull, scratch, sqlitePath, until } from "./support.ts";

async function run(cwd: string, program: string, words: string[], env: object = {}): Promise<string> {
  const options = { cwd, env: { ...environment, ...env }, timeout: 900_000 };
  const { stdout, stderr } = await promisify(execFile)(program, words, options);
  return stdout + stderr;
}

/** Makes a folder with these files, from which the tests' packages can be imported. */
function project(t: TestContext, files: Record<string, string> = {}): string {
  const folder = mkdtempSync(resolve("project-"));
  t.after(() => rmSync(folder, { recursive: true }));
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), text);
  }
  return folder;
}

function installed(path: string): string {
  return fileURLToPath(new URL(`../${path}`, import.meta.resolve("pg/package.json")));
}

describe("integrations", { skip: !isFull }, () => {
  test("Bun's drivers do what every driver must", async () => {
    const bun = installed(`@oven/bun-${process.platform}-${process.arch.replace("arm64", "aarch64")}/bin/bun`);
    const files = ["drivers", "cases", "message-details", "message-status", "own-transaction", "worker-read-only", "worker-restart"].map((name) => `./tests/${name}.test.ts`);
    assert.match(await run(".", bun, ["test", "--timeout=300000", ...files], process.env), /\d{3} pass\s+0 fail/);
  });

  for (const format of ["esm", "cjs"] as const) {
    test(`a bundle in the format ${format} runs, with one copy of the settings`, async (t) => {
      const folder = project(t, {
        "settings.cjs": `require("sendoff").configure({ source: "shop" });`,
        "app.mjs": `import "./settings.cjs";
          import { schema, verify } from "sendoff";
          import { delivery } from "sendoff/testing";
          console.log(verify(...delivery({ topic: "t" })).source, schema("sqlite").length);`,
      });
      const outfile = join(folder, format === "esm" ? "out.mjs" : "out.cjs");
      const { build } = await import("esbuild");
      await build({ entryPoints: [join(folder, "app.mjs")], outfile, format, bundle: true, minify: true, platform: "node" });
      for (const file of ["app.mjs", outfile]) {
        assert.equal(await run(folder, process.execPath, [file], { NO_COLOR: "1" }), `shop ${schema("sqlite").length}\n`);
      }
    });
  }

  test("PGlite sends, handles, and drains through a barrier", async (t) => {
    const db = new (await import("@electric-sql/pglite")).PGlite();
    t.after(() => db.close());
    await migrate(db);
    await migrate(db);
    await assert.rejects(send(db, { topic: "t" }), { code: "no_transaction" });
    let stale: Connection = db;
    await assert.rejects(db.transaction(async (tx) => ((stale = tx), assert.fail("on purpose"))), /on purpose/);
    await assert.rejects(send(stale, { topic: "t" }), { code: "no_transaction" });
    await assert.rejects(
      db.transaction((tx) => sendAll(tx, [1, 1].map((id) => ({ topic: "t", id, key: "card-number" })))),
      (error) => /duplicate/.test(inspect(error)) && !inspect(error).includes("card-number"),
    );

    const seen: string[] = [];
    const worker = new Worker(db)
      .subscribe("parts", "part", (tx, { id }) => barrier.ack(tx, "b", id))
      .subscribe("done", "done", async (tx, { key }) => seen.push(`${key} ${(await tx.query("SELECT 1")).rows.length}`));
    async function begin(tx: Connection): Promise<void> {
      await barrier.create(tx, "b", ["x", "y"], { continueWith: "done" });
      await send(tx, { topic: "part", id: "x" });
      assert.deepEqual(await Promise.all(["x", "y"].map((id) => sendOnce(tx, { topic: "part", id }))), [false, true]);
    }
    await db.transaction(async (tx) => {
      await begin(tx);
      assert.equal(await worker.drain(tx), 3);
      await tx.rollback();
    });
    await db.exec("BEGIN");
    await begin(db);
    assert.equal(await worker.drain(db), 3);
    await db.exec("ROLLBACK");
    await db.transaction(begin);
    assert.equal(await worker.drain(db), 3);
    assert.deepEqual(seen, ["b 1", "b 1", "b 1"]);
    assert.equal((await barrier.status(db, "b"))?.state, "complete");

    const hook = handler(db, { consumer: "test" }, (tx) => send(tx, { topic: "reply" }));
    const request = delivery({ topic: "t" });
    assert.deepEqual(await Promise.all([hook(...request), hook(...request)]), [204, 204]);
    assert.equal((await sent(db)).length, 1);
  });

  test("a TypeORM query runner migrates, and sends only inside its transaction", async (t) => {
    const db = await scratch("postgres");
    const source = await new (await import("typeorm")).DataSource({ type: "postgres", url: db.url }).initialize();
    t.after(() => source.destroy().then(db.drop));
    const runner = source.createQueryRunner();
    const refused = (tx: Connection) => assert.rejects(async () => send(tx, { topic: "t" }), { code: "no_transaction" });
    await migrate(runner);
    await Promise.all([refused(runner), refused(runner.manager), refused(source.manager)]);
    await runner.startTransaction();
    await send(runner, { topic: "t" });
    await send(runner.manager, { topic: "t" });
    await runner.commitTransaction();
    await refused(runner);
    await runner.release();
    assert.equal((await sent(source.manager)).length, 2);
  });

  test("NestJS runs a worker from start to shutdown, an injected repository writes once, and its webhook takes 150 kB", async (t) => {
    const db = await scratch("postgres");
    await cli("migrate", "--store", db.url);
    await db.query("CREATE TABLE bills (topic text, size integer)");
    const outfile = join(project(t), "nest.mjs");
    await (await import("esbuild")).build({ entryPoints: ["tests/nest.ts"], outfile, target: "node22" });
    const env = { ...environment, SENDOFF_STORE: db.url, SENDOFF_BINARY: binary };
    const app = spawn(process.execPath, [outfile], { env, stdio: ["ignore", "pipe", "inherit"] });
    const exited = once(app, "exit");
    t.after(() => (app.kill("SIGKILL"), exited.then(db.drop)));
    const [url] = await Promise.race([once(createInterface(app.stdout), "line"), exited]);

    const [headers, body] = delivery({ topic: "hook", json: "x".repeat(150_000) });
    assert.equal((await fetch(`${url}/hook`, { method: "POST", headers, body: new Uint8Array(body) })).status, 204);
    await db.query("SELECT sendoff.send('orders.placed')");
    // The first attempt fails after writing.
    await until("the retry has committed", async () => (await count(db, "sendoff.inbox")) === 2);
    assert.deepEqual(await db.query("SELECT * FROM bills ORDER BY size"), [
      { topic: "orders.placed", size: 0 },
      { topic: "hook", size: 150_002 },
    ]);
    app.kill("SIGTERM");
    await exited;
    assert.equal(await count(db, "sendoff.lane WHERE lease_until > now() AND owner IS NOT NULL"), 0);
  });

  for (const [dialect, name, core] of [["postgres", "postgresql", "pg"], ["mysql", "mysql", "mysql"], ["sqlite", "sqlite", "sqlite"]] as const) {
    test(`drizzle-kit migrates ${dialect}, and leaves Sendoff's tables alone`, async (t) => {
      const db = await scratch(dialect);
      t.after(db.drop);
      const url = dialect === "sqlite" ? sqlitePath(db.url) : db.url;
      const config = { dialect: name, schema: "schema.ts", dbCredentials: { url }, tablesFilter: ["!sendoff_*"] };
      const folder = project(t, {
        "drizzle.config.json": JSON.stringify(config),
        "schema.ts": `import { ${core}Table as table, text } from "drizzle-orm/${core}-core";
          export const orders = table("orders", { id: text("id") });`,
      });
      const kit = (...words: string[]) => run(folder, process.execPath, [installed("drizzle-kit/bin.cjs"), ...words]);
      await kit("generate", "--custom", "--name", "sendoff");
      const recipe = `"$0" migrate --print --store ${dialect}: | sed '$d; s/^-- end of statement/--> statement-breakpoint/'`;
      await run(folder, "sh", ["-c", `${recipe} > drizzle/0000_sendoff.sql`, binary]);
      await kit("generate");
      await kit("migrate");
      assert.equal(await count(db, "orders"), 0);
      // On MySQL it crashes when a table that it should ignore has a CHECK constraint. The guide says so.
      await (dialect === "mysql" ? assert.rejects(kit("push", "--force"), { code: 1 }) : kit("push", "--force"));
      assert.match(await cli("migrate", "--store", db.url), /already/);
      await cli("relay", "--store", db.url, "--to", "stdout:", "--once");
    });
  }

  for (const linker of ["node-modules", "pnp"]) {
    test(`Yarn runs the launcher, and a worker finds its binary, with the linker ${linker}`, async (t) => {
      const platform = `sendoff-cli-${process.platform}-${process.arch}`;
      const dependencies = { sendoff: "file:../library", "sendoff-cli": "file:../launcher", [platform]: "file:../binary" };
      const folder = project(t, {
        "launcher/package.json": JSON.stringify({ name: "sendoff-cli", bin: { sendoff: "sendoff" } }),
        "binary/package.json": JSON.stringify({ name: platform, preferUnplugged: true }),
        "app/package.json": JSON.stringify({ type: "module", dependencies }),
        "app/yarn.lock": "",
        "app/app.mjs": `import { Worker } from "sendoff";
          const idle = { dialect: "sqlite", execute: () => ({ rows: [{ location: "||shop.db" }] }), transaction() {} };
          const worker = new Worker(idle, { store: "sqlite:shop.db" }).subscribe("billing", "t", () => {});
          await worker.start();
          await worker.stop();`,
      });
      cpSync(dirname(fileURLToPath(import.meta.resolve("sendoff/package.json"))), join(folder, "library"), { recursive: true });
      cpSync("../../packaging/npm", join(folder, "launcher"), { recursive: true });
      writeFileSync(join(folder, "binary/sendoff"), `#!/bin/sh\nexec "${binary}" "$@"\n`, { mode: 0o755 });
      const env = { HOME: folder, YARN_NODE_LINKER: linker, YARN_ENABLE_NETWORK: 0, YARN_ENABLE_TELEMETRY: 0 };
      const yarn = (...words: string[]) =>
        run(join(folder, "app"), process.execPath, [installed("@yarnpkg/cli-dist/bin/yarn.js"), ...words], env);
      await yarn("install", "--no-immutable");
      assert.match(await yarn("sendoff", "--version"), /^sendoff \d\S+\n$/);
      await assert.rejects(yarn("sendoff", "--eval"), { code: 2 });
      await yarn("sendoff", "migrate", "--store", "sqlite:shop.db");
      // `yarn node` puts the launcher on the PATH, so load Plug'n'Play directly.
      const loaders = linker === "pnp" ? ["--require", "./.pnp.cjs", "--loader", "./.pnp.loader.mjs"] : [];
      await run(join(folder, "app"), process.execPath, [...loaders, "app.mjs"], { PATH: folder });
    });
  }
});
