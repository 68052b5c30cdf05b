// The ratios that the worker should reach.

import type { Figures } from "./meter.ts";
import type { Traffic } from "./workloads.ts";

/** One side's rounds of one measurement. */
export type Series = `${Traffic} ${string} ${string}`;

export type Bound = { min: number } | { max: number };

export interface Target {
  title: string;
  figure: keyof Figures;
  of: Series;
  /** The highest figure among these is the divisor. */
  to: Series[];
  bound: Bound;
}

export const CHILD_MIB: Bound = { max: 64 };

export const TARGETS: Target[] = [
  { title: "write, to OTHER_BINARY", figure: "per_s", of: "backlog write sendoff", to: ["backlog write sendoff-other"], bound: { min: 0.95 } },
  {
    title: "write, ten to a transaction, to the fastest peer",
    figure: "per_s",
    of: "backlog write sendoff-batches",
    to: ["backlog write pg-boss", "backlog write graphile-worker", "backlog write graphile-batches"],
    bound: { min: 1 },
  },
  { title: "write in Go, to River", figure: "per_s", of: "backlog write sendoff-go", to: ["backlog write river"], bound: { min: 1 } },
  { title: "empty, to OTHER_BINARY", figure: "per_s", of: "backlog empty sendoff", to: ["backlog empty sendoff-other"], bound: { min: 0.95 } },
  { title: "call, to batching Graphile Worker", figure: "per_s", of: "backlog call sendoff", to: ["backlog call graphile-batches"], bound: { min: 0.95 } },
  {
    title: "PostgreSQL's CPU in call, to batching Graphile Worker",
    figure: "postgres_us",
    of: "backlog call sendoff",
    to: ["backlog call graphile-batches"],
    bound: { max: 2 },
  },
  { title: "Median latency, to Graphile Worker", figure: "p50_ms", of: "live write sendoff", to: ["live write graphile-worker"], bound: { max: 1.25 } },
  { title: "p99 latency in Go, to River", figure: "p99_ms", of: "live write sendoff-go", to: ["live write river"], bound: { max: 2 } },
  { title: "WAL per live message, to OTHER_BINARY", figure: "wal_bytes", of: "live write sendoff", to: ["live write sendoff-other"], bound: { max: 1.05 } },
  {
    title: "PostgreSQL's CPU behind PgBouncer, to a direct connection",
    figure: "postgres_us",
    of: "live write sendoff+prepared",
    to: ["live write sendoff"],
    bound: { max: 2 },
  },
  { title: "empty, a burst to a backlog", figure: "per_s", of: "burst empty sendoff", to: ["backlog empty sendoff"], bound: { min: 0.8 } },
];

export function isNeeded(series: Series): boolean {
  return TARGETS.some(({ of, to }) => of === series || to.includes(series));
}
