// Measures wake-ups and throughput on a database that is a network away, and whose commits are slow.

import { fork } from "node:child_process";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import pg from "pg";
import { Fleet, inDatabase, until, WAKE_ON_SEND } from "./fleet.ts";
import { meter } from "./meter.ts";
import { median, printTable, printVerdicts, summary } from "./report.ts";
import { SIDES, transaction } from "./sides.ts";

const SILENCE_MS = 2500;
const WARM_UP = 20;
const SENDERS = 16;
const SENDING_MS = 5000;

interface Rig {
  admin: pg.Pool;
  near: URL;
  far: URL;
  samples: number;
}

function flushOf(ms: number): string[] {
  return [`commit_delay = ${1000 * ms}`, "commit_siblings = 0"];
}

/** The median time from a commit to its handler. One worker has a separate sender, and several send in turn. */
function afterSilence(rig: Rig, system: string, workers: number, wakes = false): Promise<number> {
  return inDatabase(rig.admin, rig.far, flushOf(2), async (url, db) => {
    const fleet = await Fleet.create(db);
    for (let count = 0; count < workers; count++) await fleet.start({ system, url, handles: true });
    const senders = workers > 1 ? [...fleet.replicas] : [await fleet.start({ system, url, handles: false })];
    if (wakes) await db.query(WAKE_ON_SEND);

    const measured: number[] = [];
    for (let count = 0; count < WARM_UP + rig.samples; count++) {
      // The jitter keeps the sends out of step with the polls.
      await setTimeout(count < WARM_UP ? 100 : SILENCE_MS + 200 * Math.random());
      measured.push(await fleet.send(senders[count % senders.length], 1000));
    }

    await until("the handlers", () => fleet.started.size === fleet.sent);
    await fleet.stop();
    return median(measured.slice(WARM_UP).map((n) => fleet.latencyMs(n)));
  });
}

function sendersRate(rig: Rig, wakes: boolean): Promise<number> {
  return inDatabase(rig.admin, rig.near, flushOf(30), async (url, db) => {
    const pool = new pg.Pool({ connectionString: url, max: SENDERS });
    const side = await SIDES["sendoff"](pool, url);
    if (wakes) await db.query(WAKE_ON_SEND);
    await db.query("LISTEN sendoff_outbox");

    const began = performance.now();
    let commits = 0;
    const keepSending = async (): Promise<void> => {
      for (; performance.now() < began + SENDING_MS; commits++) {
        await transaction(pool, (tx) => side.send(tx, { n: commits, key: `key-${commits}`, padding: "" }));
      }
    };
    await Promise.all(Array.from({ length: SENDERS }, keepSending));

    const rate = (1000 * commits) / (performance.now() - began);
    // Dropping the database may end a connection that is still closing.
    await pool.on("error", () => {}).end();
    return rate;
  });
}

function writeRate(rig: Rig, name: string): Promise<number> {
  return inDatabase(rig.admin, rig.far, flushOf(2), async (url) => {
    const round = [process.execPath, fileURLToPath(new URL("round.js", import.meta.url))];
    const figures = await meter(rig.admin, round, { name, workload: "write", traffic: "backlog", url, backlog: 3000, samples: 0, rate: 0 });
    return figures.per_s;
  });
}

function roundTrip(rig: Rig): Promise<number> {
  return inDatabase(rig.admin, rig.far, [], async (_, db) => {
    const began = performance.now();
    for (let count = 0; count < 100; count++) await db.query("SELECT 1");
    return (performance.now() - began) / 100;
  });
}

const MEASUREMENTS = {
  "Round trip, ms": roundTrip,
  "Another process, Sendoff, ms": (rig) => afterSilence(rig, "sendoff", 1, true),
  "Another process, without wake_on_send, ms": (rig) => afterSilence(rig, "sendoff", 1),
  "Another process, Graphile Worker, ms": (rig) => afterSilence(rig, "graphile-worker", 1),
  "Four replicas, Sendoff, ms": (rig) => afterSilence(rig, "sendoff", 4, true),
  "Four replicas, Graphile Worker, ms": (rig) => afterSilence(rig, "graphile-worker", 4),
  "Senders, commits/s": (rig) => sendersRate(rig, true),
  "Senders, without wake_on_send, commits/s": (rig) => sendersRate(rig, false),
  "write, Sendoff, messages/s": (rig) => writeRate(rig, "sendoff"),
  "write, batching Graphile Worker, messages/s": (rig) => writeRate(rig, "graphile-batches"),
} satisfies Record<string, (rig: Rig) => Promise<number>>;
type Title = keyof typeof MEASUREMENTS;

export async function printFar(admin: pg.Pool, near: URL, rounds: number, samples: number): Promise<void> {
  const proxy = fork(new URL("proxy.js", import.meta.url), [near.port]);
  const far = new URL(near);
  far.port = String(await once(proxy, "message"));

  const titles = Object.keys(MEASUREMENTS) as Title[];
  const results: Partial<Record<Title, number>>[] = [];
  for (let round = 0; round < rounds; round++) {
    results.push({});
    for (const title of round % 2 === 0 ? titles : titles.toReversed()) {
      results[round][title] = await MEASUREMENTS[title]({ admin, near, far, samples });
    }
  }
  proxy.disconnect();

  const ratio = (own: Title, other: Title): number[] => results.map((round) => Number(round[own]) / Number(round[other]));
  printTable(["far", "measured"], titles.map((title) => [title, summary(results.map((round) => Number(round[title])), 1)]));
  printVerdicts([
    ["Latency from another process, to Graphile Worker", ratio("Another process, Sendoff, ms", "Another process, Graphile Worker, ms"), { max: 3 }],
    ["Latency of four replicas, to Graphile Worker", ratio("Four replicas, Sendoff, ms", "Four replicas, Graphile Worker, ms"), { max: 3 }],
    ["Senders with wake_on_send, to those without", ratio("Senders, commits/s", "Senders, without wake_on_send, commits/s"), { min: 0.97 }],
    ["write, to batching Graphile Worker", ratio("write, Sendoff, messages/s", "write, batching Graphile Worker, messages/s"), { min: 0.8 }],
  ]);
}
