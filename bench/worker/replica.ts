// One process of an application. Its parent tells it when to send, and when to stop.

import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { type Extras, type Handle, type Job, SIDES, transaction } from "./sides.ts";

export interface Role {
  system: string;
  url: string;
  handles: boolean;
  /** The share of attempts that fail after their write. */
  failures?: number;
  /** Replaces the handler's write and its transaction with a request to this URL, or with a wait. */
  call?: { url: string } | { waitMs: number };
  extras?: Extras;
}

/** All processes share the clock of `atMs`. */
export interface Note {
  event: "committed" | "started";
  n: number;
  atMs: number;
}

const { system, url, handles, failures = 0, call, extras } = JSON.parse(process.argv[2]) as Role;
// The worker would log the stack of each intended failure.
if (failures > 0) console.error = console.warn = () => {};

const pool = new pg.Pool({ connectionString: url, max: 10, idleTimeoutMillis: 0 });
const side = await SIDES[system](pool, url, extras);

function note(event: Note["event"], { n }: Job): void {
  process.send?.({ event, n, atMs: Number(process.hrtime.bigint()) / 1e6 } satisfies Note);
}

/** `fetch` loads itself at its first call, which would then arrive late and among later ones. */
async function callService(serviceUrl: string, { n }: Job): Promise<void> {
  const [response] = (await once(get(new URL(String(n), serviceUrl)), "response")) as [IncomingMessage];
  response.resume();
  if (response.statusCode !== 200) throw new Error(`the service answered ${response.statusCode}`);
}

const handle: Handle = async (job, query) => {
  note("started", job);
  if (call) return "url" in call ? callService(call.url, job) : setTimeout(call.waitMs);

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

if (handles) await side.start(handle, !call);
process.send?.("ready");
