// What reaches the application's logger, and what operators see of an error.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { PassThrough } from "node:stream";
import { test } from "node:test";
import { format } from "node:util";
import type { Connection, Logger } from "sendoff";
import { allDrivers, drivers } from "./drivers.ts";
import { isFull, until } from "./support.ts";
import { recordingLogger, shop } from "./worker-support.ts";

process.env["SENDOFF_LOG_LEVEL"] = "warn";
const [postgres, , sqlite] = drivers;

const loggers: Record<string, (stream: PassThrough) => Promise<Logger>> = {
  console: async () => console,
  "a logger that throws": async () => ({ debug: assert.fail, info: assert.fail, warn: assert.fail, error: async () => assert.fail() }),
  ...(isFull && {
    async NestJS(stream) {
      const nest = await import("@nestjs/common");
      const write = (...values: unknown[]): boolean => stream.write(values.join(" "));
      nest.Logger.overrideLogger({ debug: write, log: write, warn: write, error: write });
      return new nest.Logger("Sendoff");
    },
    pino: async (stream) => (await import("pino")).pino<never>(stream),
    winston: (stream) => import("winston").then(({ createLogger, transports }) => createLogger({ transports: new transports.Stream({ stream }) })),
  }),
};

for (const [name, open] of Object.entries(loggers)) {
  test(`${name}: the relay's log and a handler's failure each appear once`, async (t) => {
    const { worker, send, left } = await shop(t, sqlite);
    const lines: string[] = [];
    for (const level of ["debug", "warn", "error"] as const) t.mock.method(console, level, (...values: unknown[]) => lines.push(format(...values)));
    const logger = await open(new PassThrough().on("data", (line) => lines.push(String(line))));
    const one = worker({ logger }).subscribe("billing", "t", (_, __, { attempt }) => assert.ok(attempt > 1, "no amount"));
    await one.start();
    await send({ topic: "t", id: "5%s" }, { topic: "unwanted" });
    await left(1);
    await until("the quarantine is logged", () => lines.some((line) => /quarantined/.test(line)));
    await one.stop();
    const failures = lines.filter((line) => line.includes("no amount"));
    assert.deepEqual([failures.length, lines.filter((line) => /quarantined/.test(line)).length], [1, 1], lines.join("\n"));
    assert.match(failures[0], /subscriber billing failed on message \\?"5%s/);
  });
}

test("the errors of Node.js are stored without the body's values", async (t) => {
  const { worker, send, left, json } = await shop(t, postgres);
  const one = worker({ logger: recordingLogger().logger });
  const calls = [readFileSync, Buffer.alloc, (text: string) => new RegExp(`(${text}`), (timeZone: string) => new Intl.DateTimeFormat("en", { timeZone })];
  calls.forEach((call, n) => one.subscribe(`s${n}`, "t", (_, message) => call(message.json<{ email: never }>().email), { attemptsMax: 1 }));
  await one.start();
  await send({ topic: "t", json: { email: "ada@example.com" } });
  await left(calls.length, "quarantined_at IS NOT NULL");
  const text = JSON.stringify(await json("messages", "list"));
  assert.match(text, /ENOENT/);
  assert.doesNotMatch(text, /ada@/);
});

for (const driver of await allDrivers()) {
  test(`${driver.name} on ${driver.dialect}: the stack of a failed query has the handler's line`, async (t) => {
    const { worker, client, send, left, db, deliveries } = await shop(t, driver);
    // As the manual advises for these two.
    if (driver.name === "Knex") Object(client.pool).client.config.asyncStackTraces = true;
    if (driver.name === "Kysely" && driver.dialect === "sqlite") {
      const { stackTraceLimit } = Error;
      Error.stackTraceLimit = 50;
      t.after(() => (Error.stackTraceLimit = stackTraceLimit));
    }

    const fail = (tx: unknown) => client.execute(tx as Connection, "SELECT missing FROM effects");
    const handlers = {
      writeInvoiceAtOnce: (tx: unknown) => void fail(tx),
      writeInvoice: async (tx: unknown) => void (await fail(tx)),
    };
    const work = client.sync ? handlers.writeInvoiceAtOnce : handlers.writeInvoice;
    await worker({ logger: recordingLogger().logger }).subscribe("billing", "t", work as never, { attemptsMax: 1 }).start();

    await send({ topic: "t" });
    await left(1, "quarantined_at IS NOT NULL");
    assert.match(String((await db.query(`SELECT stack FROM ${deliveries}`))[0]["stack"]), /writeInvoice/);
  });
}

test("a SQLite connection without a busy timeout gets a warning", async (t) => {
  const { worker, client } = await shop(t, sqlite);
  for (const ms of [5000, 0]) {
    const { logger, lines } = recordingLogger();
    client.execute(client.pool, `PRAGMA busy_timeout = ${ms}`);
    const one = worker({ logger }).subscribe("s", ">", () => {});
    await one.start();
    await one.stop();
    assert.equal(/no busy timeout/.test(JSON.stringify(lines)), ms === 0);
  }
});
