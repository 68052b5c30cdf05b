// Reads and removes the messages that are in the outbox, for tests.

import { type Delivery, withJson } from "./delivery.js";
import type { Dialect, Row } from "./drivers/driver.js";
import { bindText, execute, type Operation, qualified, query, readBinary, readBytes, readText } from "./operation.js";

export interface SentMessage extends Delivery {
  readonly dueAt: Date | null;
}

const SELECTED: Record<Dialect, string> = {
  postgres: "encode(body, 'hex') AS body, key, headers::text, floor(extract(epoch FROM due_at) * 1000)::text AS due",
  mysql: "body, `key`, headers, CAST(due_at DIV 1000 AS CHAR) AS due",
  sqlite: "body, key, headers, CAST(due_at / 1000 AS TEXT) AS due",
};

/** Returns the messages by their seq, in the order they were sent. */
export function* readOutbox(dialect: Dialect, condition = "TRUE"): Operation<Map<bigint, SentMessage>> {
  const from = `${qualified(dialect, "outbox")} WHERE ${condition} ORDER BY seq`;
  const rows = yield* query(`SELECT seq, id, source, topic, ${SELECTED[dialect]} FROM ${from}`);
  return new Map(rows.map((row) => [BigInt(String(row["seq"])), readMessage(dialect, row)]));
}

export function* remove(dialect: Dialect, { id, source }: Pick<Delivery, "id" | "source">): Operation<void> {
  const values = [id, source].map((text) => bindText(dialect, text));
  yield* execute(`DELETE FROM ${qualified(dialect, "outbox")} WHERE id = ? AND source = ?`, values);
}

function readMessage(dialect: Dialect, { id, source, topic, key, headers, body, due }: Row): SentMessage {
  // A row that was inserted with SQL can have numbers, booleans and nulls as headers.
  const stored = Object.entries(JSON.parse(readText(headers) ?? "{}") as Row).filter(([, value]) => value !== null);
  return withJson({
    id: readBytes(id).toString(),
    source: readBytes(source).toString(),
    topic: readBytes(topic).toString(),
    key: readText(key),
    headers: Object.fromEntries(stored.map(([name, value]) => [name, String(value)])),
    body: readBinary(dialect, body),
    dueAt: due === null ? null : new Date(Number(readText(due))),
  });
}
