// One process of an application. Its parent tells it when to send, and when to stop.

import pg from "pg";
import { type Handle, type Job, SIDES, transaction } from "./sides.ts";

export interface Role {
  system: string;
  url: string;
  handles: boolean;
  /** The share of attempts that fail after their write. */
  failures?: number;
}

/** All processes share the clock of `atMs`. */
export interface Note {
  event: "committed" | "started";
  n: number;
  atMs: number;
}

const { system, url, handles, failures = 0 } = JSON.parse(process.argv[2]) as Role;
// The worker would log the stack of each intended failure.
if (failures > 0) console.error = console.warn = () => {};

const pool = new pg.Pool({ connectionString: url, max: 10, idleTimeoutMillis: 0 });
const side = await SIDES[system](pool, url);

function note(event: Note["event"], { n }: Job): void {
  process.send?.({ event, n, atMs: Number(process.hrtime.bigint()) / 1e6 } satisfies Note);
}

const handle: Handle = async (job, query) => {
  note("started", job);
  await query("INSERT INTO effects (n, key) VALUES ($1, $2)", [job.n, job.key]);
  if (Math.random() < failures) throw new Error("this attempt fails");
};

process.on("message", async (request: Job | "stop") => {
  if (request === "stop") {
    if (handles) await side.stop();
    process.exit();
  }

  await transaction(pool, (tx) => side.send(tx, request));
  note("committed", request);
});
process.on("disconnect", () => process.exit(1));

if (handles) await side.start(handle, true);
process.send?.("ready");
