// Five replicas share a limit, and call a service that refuses whatever exceeds it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { Fleet, inDatabase, isEmpty, until } from "./fleet.ts";
import type { Role } from "./replica.ts";
import { printTable, type Verdict } from "./report.ts";

export const CONDITIONS = ["steady", "kills", "snapshot", "deploy"] as const;
export type Condition = (typeof CONDITIONS)[number];

const REPLICAS = 5;
const CALLS_PER_SECOND = 50;

/** Long enough that a kill or a stop usually meets a running handler. */
const ANSWER_MS = 100;

/** The backlog must outlast the measurement, even if the last replacement starts late. */
const SPARE_SECONDS = 5;

interface Call {
  n: number;
  atMs: number;
  isAccepted: boolean;
}

interface Usage {
  seconds: number;
  calls: number;
  refusedPercent: number;
  usedPercent: number;
  /** Tells a limit that was exceeded from calls that were delayed on their way. */
  peakStarts: number;
  /** Messages that the service accepted more than once. */
  repeats: number;
}

/** Accepts a call unless it has accepted its allowance within the last second. */
class Service {
  readonly calls: Call[] = [];
  readonly accepted: Call[] = [];
  readonly #server = createServer((request, response) => this.#answer(request, response));

  /** Returns its URL. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/`;
  }

  close(): void {
    this.#server.close();
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const atMs = performance.now();
    const oldestCounted = this.accepted.at(-CALLS_PER_SECOND);
    const isAccepted = oldestCounted === undefined || atMs - oldestCounted.atMs >= 1000;

    const call = { n: Number(request.url?.slice(1)), atMs, isAccepted };
    this.calls.push(call);
    if (isAccepted) this.accepted.push(call);

    await setTimeout(ANSWER_MS);
    response.writeHead(isAccepted ? 200 : 429).end();
  }
}

/** Replaces every replica once, at even intervals, if the condition asks for it. */
async function endure(condition: Condition, fleet: Fleet, role: Role, seconds: number): Promise<void> {
  const originals = [...fleet.replicas];
  const beganMs = performance.now();

  for (const [index, replica] of originals.entries()) {
    if (condition === "kills") {
      await fleet.kill(replica);
      await fleet.start(role);
    } else if (condition === "deploy") {
      await fleet.start(role);
      await fleet.stop([replica]);
    }

    const nextMs = beganMs + (1000 * seconds * (index + 1)) / originals.length;
    await setTimeout(Math.max(0, nextMs - performance.now()));
  }
}

function peakInOneSecond(timesMs: number[]): number {
  const counts = timesMs.map((fromMs) => timesMs.filter((atMs) => atMs >= fromMs && atMs < fromMs + 1000).length);
  return Math.max(...counts);
}

async function measure(condition: Condition, seconds: number, url: string, db: pg.Client): Promise<Usage> {
  const service = new Service();
  const limit = { name: "service", rate: CALLS_PER_SECOND, perMs: 1000 };
  const role: Role = { system: "sendoff", url, handles: true, call: { url: await service.listen() }, extras: { options: { limit } } };

  const fleet = await Fleet.create(db);
  while (fleet.replicas.size < REPLICAS) await fleet.start(role);

  const dump = new pg.Client({ connectionString: url });
  await dump.connect();
  if (condition === "snapshot") await dump.query("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");

  await fleet.fill(url, CALLS_PER_SECOND * (seconds + SPARE_SECONDS));
  await until("the first call", () => service.calls.length > 0);
  await endure(condition, fleet, role, seconds);

  const elapsedSeconds = (performance.now() - service.calls[0].atMs) / 1000;
  const calls = service.calls.length;
  const accepted = service.accepted.length;
  assert.ok(fleet.started.size < fleet.sent, `${condition}: the backlog ran out, because the replicas took too long to start`);

  await until("the rest of the backlog", () => isEmpty(db, "outbox_delivery"));
  await fleet.stop();
  await dump.end();
  service.close();

  const handled = new Set(service.accepted.map(({ n }) => n));
  const repeats = service.accepted.length - handled.size;
  assert.equal(handled.size, fleet.sent, `${condition}: the service did not get every message`);
  assert.ok(repeats === 0 || condition === "kills", `${condition}: ${repeats} messages were repeated without a kill`);

  return {
    seconds: elapsedSeconds,
    calls,
    refusedPercent: (100 * (calls - accepted)) / calls,
    usedPercent: (100 * accepted) / (CALLS_PER_SECOND * elapsedSeconds),
    peakStarts: peakInOneSecond(fleet.startsMs),
    repeats,
  };
}

export async function printAllowance(admin: pg.Pool, server: URL, conditions: Condition[], seconds: number): Promise<Verdict[]> {
  const rows: (string | number)[][] = [];
  const verdicts: Verdict[] = [];

  for (const condition of conditions) {
    const usage = await inDatabase(admin, server, [], (url, db) => measure(condition, seconds, url, db));

    rows.push([condition, usage.seconds.toFixed(1), usage.calls, usage.refusedPercent.toFixed(1), usage.usedPercent.toFixed(1), usage.peakStarts, usage.repeats]);
    verdicts.push([`Calls refused in %, ${condition}`, [usage.refusedPercent], { max: 2 }]);
    verdicts.push([`Allowance used in %, ${condition}`, [usage.usedPercent], { min: 90 }]);
  }

  printTable([`${CALLS_PER_SECOND} calls a second`, "seconds", "calls", "% refused", "% of the allowance", "most starts in a second", "repeated"], rows);
  return verdicts;
}
