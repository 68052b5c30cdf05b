// Runs the processes of an application, and records when they commit and handle each message.

import assert from "node:assert/strict";
import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import type { Note, Role } from "./replica.ts";

export const WAKE_ON_SEND = "SELECT sendoff.wake_on_send(true)";

export async function until(what: string, condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = Date.now() + 120_000;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timed out waiting for ${what}`);
    await setTimeout(2);
  }
}

/** Runs `work` on a new database, whose sessions have these settings. */
export async function inDatabase<T>(admin: pg.Pool, server: URL, settings: string[], work: (url: string, db: pg.Client) => Promise<T>): Promise<T> {
  await admin.query("CREATE DATABASE round");
  for (const setting of settings) await admin.query(`ALTER DATABASE round SET ${setting}`);
  const url = new URL("round", server).href;
  const db = new pg.Client({ connectionString: url });
  await db.connect();

  const result = await work(url, db);

  await db.end();
  await admin.query("DROP DATABASE round WITH (FORCE)");
  return result;
}

export class Fleet {
  readonly committed = new Map<number, number>();
  readonly started = new Map<number, number>();
  readonly replicas = new Set<ChildProcess>();
  sent = 0;

  static async create(db: pg.Client): Promise<Fleet> {
    await db.query("CREATE TABLE effects (place serial, n integer, key text)");
    return new Fleet();
  }

  async start(role: Role): Promise<ChildProcess> {
    const replica = fork(new URL("replica.js", import.meta.url), [JSON.stringify(role)]);
    replica.on("exit", (status) => assert.equal(status, 0, "a replica failed"));
    this.replicas.add(replica);

    await new Promise<void>((resolve) => {
      replica.on("message", (note: Note | "ready") => (note === "ready" ? resolve() : this[note.event].set(note.n, note.atMs)));
    });
    return replica;
  }

  /** Returns the message's number once it has committed. */
  async send(sender: ChildProcess, keys: number): Promise<number> {
    const n = this.sent++;
    sender.send({ n, key: `key-${n % keys}`, padding: "x".repeat(216) });
    while (!this.committed.has(n)) await once(sender, "message", { signal: AbortSignal.timeout(60_000) });
    return n;
  }

  /** From the commit to the start of the last attempt. */
  latencyMs(n: number): number {
    return Number(this.started.get(n)) - Number(this.committed.get(n));
  }

  async stop(replicas = [...this.replicas]): Promise<void> {
    for (const replica of replicas) {
      this.replicas.delete(replica);
      replica.send("stop");
      await once(replica, "exit");
    }
  }
}
