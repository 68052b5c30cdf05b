// What the handlers do, and how the rates are judged. go/main.go has the same handlers.

import { setTimeout } from "node:timers/promises";
import type { Handle } from "./sides.ts";

export interface Workload {
  backlog: number;
  work: Handle;
  /** Eight transactions at once, or else 100 handlers without one. */
  inTransaction: boolean;
  /** The peer that the target names. Default: the fastest. */
  rival?: string;
  target: string;
}

export const WORKLOADS: Record<string, Workload> = {
  write: {
    backlog: 6000,
    work: ({ n }, query) => query("INSERT INTO effects VALUES ($1)", [n]),
    inTransaction: true,
    rival: "graphile-batches",
    target: "0.7 of graphile-batches, and sendoff-batches ahead of every peer; a p50 of at most 1.25; sendoff-go at least level with river",
  },
  call: { backlog: 4000, work: () => setTimeout(50 + 100 * Math.random()), inTransaction: false, target: "0.95 of the fastest peer" },
  empty: { backlog: 40_000, work() {}, inTransaction: false, rival: "pg-boss", target: "1.3 times pg-boss" },
};
