// Applies the barrier commands and deadlines of a drain.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import type { Connection } from "../connection.js";
import { driverFor } from "../drivers/detect.js";
import { invalid } from "../errors.js";
import { buildMessage } from "../message.js";
import { type Operation, qualified, query, readText, run } from "../operation.js";
import { insert } from "../outbox.js";
import { remove, type SentMessage } from "../stored.js";
import { notStarted, type Program } from "./binary.js";
import { Relay } from "./relay.js";
import { poolSettings } from "./store.js";

const SHOW_MS = 30_000;

/** Has the binary apply those of MySQL or SQLite, and only in the drained database. */
export async function runTasks(connection: Connection, { binary, env }: Program): Promise<void> {
  const { dialect } = driverFor(connection);
  const { url } = await poolSettings(connection, dialect);
  if (!url && dialect === "sqlite") throw invalid("to drain barriers, the SQLite database must be in a file");
  if (!url) await checkStore(connection, { binary, env });
  await new Relay({ binary, env: url ? { ...env, SENDOFF_STORE: url } : env }, ["--run-tasks"]).finish();
}

/** For a connection that hides its address. Writes a message, and has the binary look for it in the configured store. */
async function checkStore(connection: Connection, { binary, env }: Program): Promise<void> {
  const marker = buildMessage({ topic: "sendoff.drain", delayMs: 2 * SHOW_MS });
  await run(connection, (dialect) => insert(dialect, marker));
  try {
    await promisify(execFile)(binary, ["messages", "show", marker.id], { env, timeout: SHOW_MS });
  } catch (cause) {
    throw notStarted(binary, cause) ?? Object.assign(invalid("the worker's store does not reach the drained database; set the option `store` to that database's URL"), { cause });
  } finally {
    await run(connection, (dialect) => remove(dialect, marker));
  }
}

/** Does what PostgreSQL's relay does with an internal task. Returns false for an unknown one. */
export function* runPostgresTask(message: SentMessage): Operation<boolean> {
  function* call(name: string, parameters: string, values: unknown[] = []): Operation<string | null> {
    const sql = `SELECT ${qualified("postgres", name)}(${parameters})::text AS answer`;
    return readText((yield* query(sql, values.map(String)))[0]?.["answer"] ?? null);
  }
  const { topic, key, body } = message;
  const task = topic === "$sendoff.barrier" ? message.json<Record<string, string | number>>() : {};
  const { tenant = "", barrier, incarnation, epoch, act } = task;
  if (/^\$sendoff\.barrier\.(add|nest|report|abort)$/.test(topic)) {
    yield* call("barrier_apply", "?::text, ?::text, ?::text", [topic, key?.slice("barrier:".length), body]);
  } else if (act === "ascend") {
    yield* call("barrier_ascend", "?::text, ?::text", [tenant, barrier]);
  } else if (act === "deadline" || act === "first_failure") {
    const answer = yield* call("barrier_due", "?::text, ?::text, ?::text, ?::text::int, ?::text", [tenant, barrier, incarnation, epoch, act]);
    const { no, stands } = JSON.parse(answer ?? "{}") as { no?: number; stands?: string | null };
    const which = `${Number(no)}, ${Number(epoch)}`;
    if (stands && (yield* call("barrier_close", `${which}, '${act}'`)) === "true") {
      yield* call("barrier_give_up", `${which}, '', 2147483647`);
      yield* call("barrier_closed", which);
    }
  } else {
    return false;
  }
  yield* remove("postgres", message);
  return true;
}
