// Has the binary apply the barrier commands and deadlines of a drain on MySQL or SQLite, and only in the drained database.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import type { Connection } from "../connection.js";
import { driverFor } from "../drivers/detect.js";
import { invalid } from "../errors.js";
import { buildMessage } from "../message.js";
import { run } from "../operation.js";
import { insert } from "../outbox.js";
import { remove } from "../stored.js";
import type { Program } from "./program.js";
import { Relay } from "./relay.js";
import { poolUrl } from "./store.js";

const SHOW_MS = 30_000;

export async function runTasks(connection: Connection, { binary, env }: Program): Promise<void> {
  const { dialect } = driverFor(connection);
  const url = await poolUrl(connection, dialect);
  if (!url && dialect === "sqlite") throw invalid("to drain barriers, the SQLite database must be in a file");
  if (!url) await checkStore(connection, { binary, env });
  await new Relay({ binary, env: url ? { ...env, SENDOFF_STORE: url } : env }, ["--run-tasks"]).finish();
}

/** For a connection that hides its address. Writes a message, and has the binary look for it in the configured store. */
async function checkStore(connection: Connection, { binary, env }: Program): Promise<void> {
  const marker = buildMessage({ topic: "sendoff.drain", delayMs: 2 * SHOW_MS });
  await run(connection, (dialect) => insert(dialect, marker));
  try {
    await promisify(execFile)(binary.path, ["messages", "show", marker.id], { env, timeout: SHOW_MS });
  } catch (cause) {
    throw Object.assign(invalid("the worker's store does not reach the drained database; set the option `store` to that database's URL"), { cause });
  } finally {
    await run(connection, (dialect) => remove(dialect, marker));
  }
}
