// Runs one round in a process of its own, and measures its CPU, WAL and memory from outside.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import type pg from "pg";
import type { Mark, Plan, Timings } from "./round.ts";

const COSTS = ["postgres_us", "application_us", "child_us", "wal_bytes"] as const;
type Usage = Record<(typeof COSTS)[number] | "child_mib", number>;

/** The costs are per message. WAL always includes the send, and CPU includes the send only in live traffic. */
export type Figures = Timings & Usage;

interface Process {
  pid: number;
  parent: number;
  ownUs: number;
  endedChildrenUs: number;
}

const TICK_US = 10_000;

function processes(): Process[] {
  return readdirSync("/proc").map(Number).filter(Boolean).flatMap((pid) => {
    try {
      const fields = readFileSync(`/proc/${pid}/stat`, "utf8").replace(/^.*\) /s, "").split(" ").map(Number);
      const [user, system, childrenUser, childrenSystem] = fields.slice(11).map((ticks) => ticks * TICK_US);
      return { pid, parent: fields[1], ownUs: user + system, endedChildrenUs: childrenUser + childrenSystem };
    } catch {
      return []; // The process has ended.
    }
  });
}

function cpu(all: Process[], pid: number): { own: number; children: number } {
  const self = all.find((one) => one.pid === pid);
  assert.ok(self, `process ${pid} has ended`);
  return { own: self.ownUs, children: all.filter(({ parent }) => parent === pid).reduce((sum, { ownUs }) => sum + ownUs, self.endedChildrenUs) };
}

export function childPid(pid: number): number | undefined {
  return processes().find(({ parent }) => parent === pid)?.pid;
}

export function childPeakMib(pid: number): number {
  const child = childPid(pid);
  const peak = child === undefined ? null : /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${child}/status`, "utf8"));
  return Number(peak?.[1] ?? 0) / 1024;
}

async function usage(admin: pg.Pool, pid: number): Promise<Usage> {
  const { rows } = await admin.query("SELECT pg_current_wal_insert_lsn() - '0/0' AS wal, pg_read_file('postmaster.pid') AS postmaster");
  const all = processes();
  const [postgres, application] = [cpu(all, parseInt(rows[0].postmaster)), cpu(all, pid)];
  return {
    postgres_us: postgres.own + postgres.children,
    application_us: application.own,
    child_us: application.children,
    wal_bytes: Number(rows[0].wal),
    child_mib: childPeakMib(pid),
  };
}

export async function meter(admin: pg.Pool, [program, ...words]: string[], plan: Plan): Promise<Figures> {
  const round = spawn(program, [...words, JSON.stringify(plan)], { stdio: ["pipe", "pipe", "inherit"] });
  const exited = once(round, "exit");
  const marks: Partial<Record<Mark, Usage>> = {};
  let timings: Timings | undefined;
  for await (const line of createInterface(round.stdout)) {
    const said = JSON.parse(line) as Mark | Timings;
    if (typeof said === "string") {
      // Most systems record a completion some time after its handler has returned.
      if (said === "done") await setTimeout(300);
      marks[said] = await usage(admin, Number(round.pid));
      round.stdin.write("\n");
    } else {
      timings = said;
      round.stdin.end();
    }
  }
  const [status] = await exited;
  const { filling, filled, working, done } = marks;
  assert.ok(status === 0 && timings && working && done, `the round of ${plan.name} failed`);
  if (filling && filled) done.wal_bytes += filled.wal_bytes - filling.wal_bytes;
  const messages = plan.traffic === "live" ? plan.samples : plan.backlog;
  for (const cost of COSTS) done[cost] = (done[cost] - working[cost]) / messages;
  return { ...timings, ...done };
}
