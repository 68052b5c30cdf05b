// Three replicas share a one-second schedule while they are killed and redeployed.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { drivers } from "./drivers.ts";
import { count, isFull, until } from "./support.ts";
import { shop } from "./worker-support.ts";

const APPLICATION = fileURLToPath(new URL("schedule-app.ts", import.meta.url));
const DURATION_MS = 300_000;
const GAP_MS_MAX = 60_000;

/** A call of the handler, whether or not it committed. */
interface Run {
  began: number;
  ended: number;
  wasKilled?: true;
}

function launch(store: string, runs: Run[]) {
  // The relay inherits standard error, so `close` comes once both have ended.
  const child = spawn(process.execPath, ["--no-warnings", APPLICATION, store]);
  const closed = once(child, "close");
  child.stderr.on("data", (text) => process.stderr.write(text));
  const open: Run[] = [];
  let [relay, isReady] = [0, false];
  createInterface(child.stdout).on("line", (line) => {
    const [event, time, pid] = line.split(" ");
    relay = Number(pid);
    if (event === "ready") isReady = true;
    if (event === "end") open.shift()!.ended = Number(time);
    if (event !== "begin") return;
    open.push({ began: Number(time), ended: Infinity });
    runs.push(open.at(-1)!);
  });
  return {
    isReady: () => isReady,
    isRunning: () => open.length > 0,
    async end(signal: NodeJS.Signals, withRelay = false): Promise<void> {
      if (withRelay) process.kill(relay, signal);
      child.kill(signal);
      const ended = Date.now();
      await closed;
      for (const run of open.splice(0)) Object.assign(run, { ended, wasKilled: true });
    },
  };
}

describe("five minutes of kills and deploys", { skip: !isFull && "runs in ./test full", concurrency: true }, () => {
  for (const driver of drivers) {
    test(`${driver.dialect}: ticks are applied once, never overlap, and cover the whole time`, async (t) => {
      const { db, stops } = await shop(t, driver);
      await db.query("CREATE TABLE ticks (since_ms bigint, at_ms bigint)");
      const runs: Run[] = [];
      const replicas = [0, 1, 2].map(() => launch(db.url, runs));
      const endAll = (signal: NodeJS.Signals) => Promise.all(replicas.map((replica) => replica.end(signal)));
      const allReady = () => until("all replicas are ready", () => replicas.every((replica) => replica.isReady()));
      stops.push(() => endAll("SIGKILL"));
      await allReady();

      const began = Date.now();
      let kills = 0;
      while (Date.now() < began + DURATION_MS) {
        await setTimeout(randomInt(4000, 12_000));
        // Every second kill interrupts a handler, and every tenth takes all replicas.
        let victim = randomInt(3);
        if (++kills % 2 === 0) await until("a tick runs", () => (victim = replicas.findIndex((replica) => replica.isRunning())) >= 0, 50);
        await Promise.all((kills % 10 === 0 ? [0, 1, 2] : [victim]).map(async (index) => {
          await replicas[index].end("SIGKILL", Math.random() < 0.5);
          replicas[index] = launch(db.url, runs);
        }));
        await allReady();
      }
      const ended = Date.now();
      await until("a tick covers the end", async () => (await count(db, `ticks WHERE at_ms >= ${ended}`)) > 0);
      await endAll("SIGTERM");

      const ticks = (await db.query("SELECT * FROM ticks ORDER BY at_ms")).map((row) => ({ since: Number(row["since_ms"]), at: Number(row["at_ms"]) }));
      const longest = Math.max(...ticks.map(({ at, since }) => at - since));
      const interrupted = runs.filter(({ wasKilled }) => wasKilled).length;
      t.diagnostic(`${kills} kills, ${runs.length} runs, ${interrupted} interrupted; ${ticks.length} ticks cover ${ticks.at(-1)!.at - ticks[0].since} ms, the longest ${longest} ms`);
      assert.equal(new Set(ticks.map(({ at }) => at)).size, ticks.length, "a tick was applied twice");
      assert.deepEqual(ticks.slice(1).map(({ since }) => since), ticks.slice(0, -1).map(({ at }) => at));
      assert.ok(ticks[0].since <= began, "no tick covers the start");
      runs.sort((a, b) => a.began - b.began);
      assert.deepEqual(runs.slice(1).filter((run, previous) => run.began < runs[previous].ended), [], "runs overlapped");
      assert.ok(longest <= GAP_MS_MAX, "the schedule stalled");
      assert.ok(interrupted > 0, "no kill interrupted a handler");
    });
  }
});
