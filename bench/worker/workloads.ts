// What the handlers do, and how their messages arrive. go/main.go has the same handlers.

import { setTimeout } from "node:timers/promises";
import type { Handle } from "./sides.ts";

export const TRAFFIC = ["backlog", "live", "burst"] as const;
export type Traffic = (typeof TRAFFIC)[number];

export interface Workload {
  backlog: number;
  work: Handle;
  /** Eight transactions at once, or else 100 handlers without one. */
  inTransaction: boolean;
  /** The peer that the target names. Default: the fastest. */
  rival?: string;
}

export const WORKLOADS: Record<string, Workload> = {
  write: {
    backlog: 6000,
    work: ({ n }, query) => query("INSERT INTO effects VALUES ($1)", [n]),
    inTransaction: true,
    rival: "graphile-batches",
  },
  call: { backlog: 4000, work: () => setTimeout(50 + 100 * Math.random()), inTransaction: false },
  empty: { backlog: 40_000, work() {}, inTransaction: false, rival: "pg-boss" },
};
