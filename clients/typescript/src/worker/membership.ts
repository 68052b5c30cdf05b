// What a drain reads about a message's batch. A worker leaves this to its relay.

import type { Delivery } from "../delivery.js";
import type { Dialect, Row } from "../drivers/driver.js";
import { BATCH_HEADER } from "../message.js";
import { bindText, type Operation, qualified, query, readText } from "../operation.js";

const DEPTH_MAX = 16;

function ofBarrier(dialect: Dialect, value: string): string {
  return `(SELECT ${value} FROM ${qualified(dialect, "barrier")} WHERE tenant = '' AND id = ? ORDER BY no DESC LIMIT 1)`;
}

/** Returns the batch in the message's header, if it lists the message as a member that has not succeeded. */
export function* batchOf(dialect: Dialect, { id, headers }: Delivery): Operation<string | undefined> {
  const batch = headers[BATCH_HEADER];
  if (!batch) return undefined;

  const sql = `SELECT 1 AS found FROM ${qualified(dialect, "barrier_member")}
    WHERE barrier = ${ofBarrier(dialect, "no")} AND name = ? AND ${dialect === "mysql" ? "state <> -1" : "ok IS NOT TRUE"}`;
  return (yield* query(sql, [bindText(dialect, batch), Buffer.from(id)])).length > 0 ? batch : undefined;
}

/** Whether a batch or one of its ancestors is cancelled. */
export function* isBatchCancelled(dialect: Dialect, batch: string): Operation<boolean> {
  const own = ofBarrier(dialect, "CASE WHEN state = 'cancelled' OR cancellation IS NOT NULL THEN 1 END");
  const sql = `SELECT ${own} AS own, ${ofBarrier(dialect, "parent_id")} AS parent`;
  for (let id: string | null = batch, depth = 0; id && depth < DEPTH_MAX; depth++) {
    const [row]: Row[] = yield* query(sql, [bindText(dialect, id), bindText(dialect, id)]);
    if (row?.["own"]) return true;
    id = readText(row?.["parent"]);
  }
  return false;
}
