// Runs the processes of an application, and records when they commit and handle each message.

import assert from "node:assert/strict";
import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { childPid } from "./meter.ts";
import type { Note, Role } from "./replica.ts";
import { type Job, SIDES } from "./sides.ts";

export const WAKE_ON_SEND = "SELECT sendoff.wake_on_send(true)";

export async function until(what: string, condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = Date.now() + 120_000;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timed out waiting for ${what}`);
    await setTimeout(2);
  }
}

/** Pauses first, so that a loop of checks does not load the server. */
export async function isEmpty(db: pg.Client, table: string): Promise<boolean> {
  await setTimeout(50);
  return (await db.query(`SELECT FROM sendoff.${table} LIMIT 1`)).rowCount === 0;
}

/** Runs `work` on a new database, whose sessions have these settings. */
export async function inDatabase<T>(admin: pg.Pool, server: URL, settings: string[], work: (url: string, db: pg.Client) => Promise<T>, name = "round"): Promise<T> {
  await admin.query(`CREATE DATABASE ${name}`);
  for (const setting of settings) await admin.query(`ALTER DATABASE ${name} SET ${setting}`);
  const url = new URL(name, server).href;
  const db = new pg.Client({ connectionString: url });
  await db.connect();

  const result = await work(url, db);

  await db.end();
  await admin.query(`DROP DATABASE ${name} WITH (FORCE)`);
  return result;
}

export class Fleet {
  readonly committed = new Map<number, number>();
  readonly started = new Map<number, number>();
  /** Unlike `started`, it has every attempt. */
  readonly startsMs: number[] = [];
  readonly replicas = new Set<ChildProcess>();
  sent = 0;

  static async create(db: pg.Client): Promise<Fleet> {
    await db.query("CREATE TABLE effects (place serial, n integer, key text)");
    return new Fleet();
  }

  async start(role: Role): Promise<ChildProcess> {
    const replica = fork(new URL("replica.js", import.meta.url), [JSON.stringify(role)]);
    replica.on("exit", (status) => assert.ok(status === 0 || replica.killed, "a replica failed"));
    this.replicas.add(replica);

    await new Promise<void>((resolve) => {
      replica.on("message", (note: Note | "ready") => (note === "ready" ? resolve() : this.#record(note)));
    });
    return replica;
  }

  #record({ event, n, atMs }: Note): void {
    this[event].set(n, atMs);
    if (event === "started") this.startsMs.push(atMs);
  }

  /** Returns the message's number once it has committed. */
  async send(sender: ChildProcess, keys: number, tenant?: string): Promise<number> {
    const n = this.sent++;
    sender.send({ n, key: `key-${n % keys}`, padding: "x".repeat(216), tenant });
    while (!this.committed.has(n)) await once(sender, "message", { signal: AbortSignal.timeout(60_000) });
    return n;
  }

  /** Sends a backlog from this process in one transaction. Each message has a key of its own. */
  async fill(url: string, length: number, tenant?: string): Promise<void> {
    const first = this.sent;
    this.sent += length;
    const jobs = Array.from({ length }, (_, index): Job => ({ n: first + index, key: `key-${first + index}`, padding: "x".repeat(216), tenant }));

    const pool = new pg.Pool({ connectionString: url });
    const side = await SIDES["sendoff"](pool, url);
    await side.fill(jobs);
    await pool.end();
  }

  /** From the commit to the start of the last attempt. */
  latencyMs(n: number): number {
    return Number(this.started.get(n)) - Number(this.committed.get(n));
  }

  /** Also kills its binary, as the end of a container does. Otherwise the binary could give its claims back. */
  async kill(replica: ChildProcess): Promise<void> {
    const binary = childPid(Number(replica.pid));
    assert.ok(binary, "a replica has no binary");

    this.replicas.delete(replica);
    // Frozen, it cannot start another binary between the two kills.
    replica.kill("SIGSTOP");
    process.kill(binary, "SIGKILL");
    replica.kill("SIGKILL");
    await once(replica, "exit");
  }

  async stop(replicas = [...this.replicas]): Promise<void> {
    for (const replica of replicas) {
      this.replicas.delete(replica);
      replica.send("stop");
      await once(replica, "exit");
    }
  }
}
