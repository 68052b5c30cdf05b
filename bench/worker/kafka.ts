// Measures a subscriber that reads Kafka, and `sendoff consume` processes that share a topic.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { admit, sendAll, Worker } from "sendoff";
import { inDatabase, until } from "./fleet.ts";
import { childPeakMib } from "./meter.ts";
import { printTable, printVerdicts, summary, type Verdict } from "./report.ts";
import { type Job, migrate, transaction, TRANSACTIONS } from "./sides.ts";

interface Backlog {
  topic: string;
  messages: number;
  keys: number;
}

interface Comparison {
  title: string;
  rate(pool: pg.Pool, store: string): Promise<number>;
  baseline(pool: pg.Pool, store: string): Promise<number>;
  ratioMin: number;
}

const BINARY = String(process.env["SENDOFF_BINARY"]);
const KAFKA_URL = String(process.env["KAFKA_URL"]);
const MANY_KEYS: Backlog = { topic: "many-keys", messages: 6000, keys: 1000 };
const ONE_KEY: Backlog = { topic: "one-key", messages: 2000, keys: 1 };
const SENT_AT_ONCE = 2000;
/** This gives the worker time to fill its backlog, and to wait at that limit. */
const HANDLED_BESIDE_LARGE_BACKLOG = 20_000;
const SHARING_MS = 6000;

/** A new group reads the topic from its start. */
function fromStart({ topic }: Backlog): string {
  return `${KAFKA_URL}/${topic}?group=${crypto.randomUUID()}`;
}

async function fillOutbox(pool: pg.Pool, { messages, keys }: Backlog): Promise<void> {
  for (let first = 0; first < messages; first += SENT_AT_ONCE) {
    const numbers = Array.from({ length: SENT_AT_ONCE }, (_, index) => first + index);
    const jobs = numbers.map((n): Job => ({ n, key: `key-${n % keys}`, padding: "x".repeat(216) }));
    await transaction(pool, (tx) => sendAll(tx, jobs.map((job) => ({ topic: "jobs", key: job.key, json: job }))));
  }
}

async function fillTopic(pool: pg.Pool, store: string, backlog: Backlog): Promise<void> {
  await fillOutbox(pool, backlog);
  execFileSync(BINARY, ["relay", "--once", "--store", store, "--to", `${KAFKA_URL}/${backlog.topic}`]);
}

async function write(tx: pg.PoolClient, { n, key }: Job): Promise<void> {
  await tx.query("INSERT INTO effects (n, key) VALUES ($1, $2)", [n, key]);
}

async function countEffects(pool: pg.Pool): Promise<number> {
  const { rows } = await pool.query("SELECT count(*)::int AS count FROM effects");
  return rows[0].count;
}

async function checkEffects(pool: pg.Pool, { keys }: Backlog): Promise<void> {
  const steps = `SELECT n - lag(n, 1, n % ${keys} - ${keys}) OVER (PARTITION BY key ORDER BY place) AS step FROM effects`;
  const { rowCount } = await pool.query(`SELECT FROM (${steps}) steps WHERE step <> ${keys}`);
  assert.equal(rowCount, 0, "a message was lost, repeated or overtaken");
}

/** The rate includes the worker's start, because most of the reading happens then. */
async function drain(pool: pg.Pool, store: string, backlog: Backlog, broker?: string): Promise<{ rate: number; peakMib: number }> {
  if (!broker) await fillOutbox(pool, backlog);
  await pool.query("VACUUM ANALYZE");

  let handled = 0;
  const worker = new Worker(pool, { store, concurrency: TRANSACTIONS });
  worker.subscribe("jobs", "jobs", async (tx, message) => {
    await write(tx, message.json());
    handled++;
  }, { broker });

  const began = performance.now();
  await worker.start();
  await until("the backlog", async () => handled >= backlog.messages && (await countEffects(pool)) >= backlog.messages);
  const rate = (1000 * backlog.messages) / (performance.now() - began);
  const peakMib = childPeakMib(process.pid);

  await worker.stop();
  await checkEffects(pool, backlog);
  return { rate, peakMib };
}

/** Returns the rate of the consumers together. Their handler waits 50 to 150 ms, and then writes with the inbox. */
async function share(pool: pg.Pool, store: string, backlog: Backlog, processes: number): Promise<number> {
  const activePaths = new Set<string | undefined>();
  const server = createServer(async (request, response) => {
    activePaths.add(request.url);
    const job = (await json(request)) as Job;
    await setTimeout(50 + 100 * Math.random());

    await transaction(pool, async (tx) => {
      const isNew = await admit(tx, "jobs", String(request.headers["sendoff-source"]), String(request.headers["sendoff-id"]));
      if (isNew) await write(tx, job);
    });
    response.writeHead(204).end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");

  const { port } = server.address() as AddressInfo;
  const words = ["consume", "--store", store, "--consumer", "jobs", "--from", `${fromStart(backlog)}&shared=true`];
  const consumers = Array.from({ length: processes }, (_, index) =>
    spawn(BINARY, [...words, "--to", `http://127.0.0.1:${port}/${index}`], { stdio: ["ignore", "ignore", "inherit"] }),
  );
  await until("every consumer's first message", () => activePaths.size === processes);
  await setTimeout(1000);

  const before = await countEffects(pool);
  await setTimeout(SHARING_MS);
  const applied = (await countEffects(pool)) - before;

  for (const consumer of consumers) consumer.kill();
  await Promise.all(consumers.map((consumer) => once(consumer, "exit")));
  await once(server.close(), "close");
  await checkEffects(pool, backlog);
  return (1000 * applied) / SHARING_MS;
}

function againstLocal(title: string, backlog: Backlog): Comparison {
  return {
    title,
    rate: async (pool, store) => (await drain(pool, store, backlog, fromStart(backlog))).rate,
    baseline: async (pool, store) => (await drain(pool, store, backlog)).rate,
    ratioMin: 0.8,
  };
}

function inNewStore<T>(admin: pg.Pool, server: URL, work: (pool: pg.Pool, store: string) => Promise<T>): Promise<T> {
  return inDatabase(admin, server, [], async (store, db) => {
    migrate(store);
    await db.query("CREATE TABLE effects (place serial, n integer, key text)");

    const pool = new pg.Pool({ connectionString: store, max: 10 });
    const result = await work(pool, store);
    // Dropping the database can reach a connection that is still closing.
    await pool.on("error", () => {}).end();
    return result;
  });
}

export async function printKafka(admin: pg.Pool, server: URL, rounds: number, records: number): Promise<void> {
  const large: Backlog = { topic: "large", messages: records, keys: 1000 };
  for (const backlog of [MANY_KEYS, ONE_KEY, large]) {
    await inNewStore(admin, server, (pool, store) => fillTopic(pool, store, backlog));
  }

  // This comes first, because it also warms up Kafka and Node.js.
  const firstPart = { ...large, messages: HANDLED_BESIDE_LARGE_BACKLOG };
  const { rate, peakMib } = await inNewStore(admin, server, (pool, store) => drain(pool, store, firstPart, fromStart(large)));
  const rows = [[`Beside ${records} records`, rate.toFixed(0), ""]];
  const verdicts: Verdict[] = [[`The child's peak beside ${records} records, in MiB`, [peakMib], { max: 96 }]];

  const comparisons: Comparison[] = [
    againstLocal("From Kafka, to a local backlog", MANY_KEYS),
    againstLocal("The same with one key", ONE_KEY),
    {
      title: "Three sharing consumers, to one",
      rate: (pool, store) => share(pool, store, large, 3),
      baseline: (pool, store) => share(pool, store, large, 1),
      ratioMin: 2.5,
    },
  ];
  for (const comparison of comparisons) {
    const measured = { rate: [] as number[], baseline: [] as number[] };
    const sides: (keyof typeof measured)[] = ["rate", "baseline"];
    for (let round = 0; round < rounds; round++) {
      for (const side of sides.reverse()) measured[side].push(await inNewStore(admin, server, comparison[side]));
    }

    const ratios = measured.rate.map((own, round) => own / measured.baseline[round]);
    rows.push([comparison.title, summary(measured.rate, 0), summary(measured.baseline, 0)]);
    verdicts.push([comparison.title, ratios, { min: comparison.ratioMin }]);
  }

  printTable(["", "messages/s", "baseline"], rows);
  printVerdicts(verdicts);
}
