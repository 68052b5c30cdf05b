// What a drain reads about a message's batch. A worker leaves this to its relay.

import type { Dialect, Row } from "../drivers/driver.js";
import { bindText, type Operation, qualified, query, readText } from "../operation.js";

const DEPTH_MAX = 16;

function ofBarrier(dialect: Dialect, value: string): string {
  return `(SELECT ${value} FROM ${qualified(dialect, "barrier")} WHERE tenant = '' AND id = ? ORDER BY no DESC LIMIT 1)`;
}

export function* isListed(dialect: Dialect, batch: string, id: string): Operation<boolean> {
  const sql = `SELECT 1 AS found FROM ${qualified(dialect, "barrier_member")} WHERE barrier = ${ofBarrier(dialect, "no")} AND name = ?`;
  return (yield* query(sql, [bindText(dialect, batch), Buffer.from(id)])).length > 0;
}

/** Whether a batch or one of its ancestors is cancelled. */
export function* isBatchCancelled(dialect: Dialect, batch: string): Operation<boolean> {
  const own = ofBarrier(dialect, "CASE WHEN state = 'cancelled' OR cancellation IS NOT NULL THEN 1 END");
  // The schema of 0.1.4 lacks that column, so the name then refers to the outer one.
  const sql = `SELECT ${own} AS own, ${ofBarrier(dialect, "parent_id")} AS parent FROM (SELECT NULL AS cancellation) fallback`;
  for (let id: string | null = batch, depth = 0; id && depth < DEPTH_MAX; depth++) {
    const [row]: Row[] = yield* query(sql, [bindText(dialect, id), bindText(dialect, id)]);
    if (row?.["own"]) return true;
    id = readText(row?.["parent"]);
  }
  return false;
}
