// Reads the messages that are in the outbox, for tests.

import { type Delivery, withJson } from "./delivery.js";
import type { Dialect, Row } from "./drivers/driver.js";
import { type Operation, qualified, query, readBytes, readText } from "./operation.js";

export interface SentMessage extends Delivery {
  readonly dueAt: Date | null;
}

const SELECTED: Record<Dialect, string> = {
  postgres: "key, headers::text, floor(extract(epoch FROM due_at) * 1000)::text AS due",
  mysql: "`key`, headers, CAST(due_at DIV 1000 AS CHAR) AS due",
  sqlite: "key, headers, CAST(due_at / 1000 AS TEXT) AS due",
};

/** Returns the messages in the order they were sent. */
export function* readOutbox(dialect: Dialect, condition = "TRUE"): Operation<SentMessage[]> {
  const from = `${qualified(dialect, "outbox")} WHERE ${condition} ORDER BY seq`;
  return (yield* query(`SELECT id, source, topic, body, ${SELECTED[dialect]} FROM ${from}`)).map(readMessage);
}

function readMessage({ id, source, topic, key, headers, body, due }: Row): SentMessage {
  // A row that was inserted with SQL can have numbers, booleans and nulls as headers.
  const stored = Object.entries(JSON.parse(readText(headers) ?? "{}") as Row).filter(([, value]) => value !== null);
  return withJson({
    id: readBytes(id).toString(),
    source: readBytes(source).toString(),
    topic: readBytes(topic).toString(),
    key: readText(key),
    headers: Object.fromEntries(stored.map(([name, value]) => [name, String(value)])),
    body: readBytes(body),
    dueAt: due === null ? null : new Date(Number(readText(due))),
  });
}
