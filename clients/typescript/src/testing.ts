// Helpers for an application's tests.

import type { Connection, Returned } from "./connection.js";
import { type Delivery, withJson } from "./delivery.js";
import type { Dialect, Row } from "./drivers/driver.js";
import { buildMessage, type Message } from "./message.js";
import { execute, qualified, query, readBytes, readText, run } from "./operation.js";
import { parseSecrets, sign, webhookId } from "./signature.js";
import { checkOptions } from "./validate.js";
import type { VerifyOptions } from "./webhook.js";

export interface SentMessage extends Delivery {
  readonly dueAt: Date | null;
}

const SELECTED: Record<Dialect, string> = {
  postgres: "key, headers::text, floor(extract(epoch FROM due_at) * 1000)::text AS due",
  mysql: "`key`, headers, CAST(due_at DIV 1000 AS CHAR) AS due",
  sqlite: "key, headers, CAST(due_at / 1000 AS TEXT) AS due",
};

const TABLES = ["outbox", "message_key", "inbox", "inbox_claim", "inbox_quarantine", "barrier_evidence", "barrier_member"];
const MORE_TABLES: Record<Dialect, string[]> = {
  postgres: ["barrier"],
  mysql: ["barrier_state", "barrier", "barrier_lock", "blocker"],
  sqlite: ["barrier_group", "barrier"],
};

/** Lists the messages that are in the outbox, in the order they were sent. A relay removes those that it publishes. */
export function sent<C extends Connection>(connection: C, filter: { topic?: string } = {}): Returned<C, SentMessage[]> {
  return run(connection, function* (dialect) {
    checkOptions("the filter", filter, ["topic"]);
    const rows = yield* query(
      `SELECT id, source, topic, body, ${SELECTED[dialect]} FROM ${qualified(dialect, "outbox")} ORDER BY seq`,
    );
    return rows
      .map(readMessage)
      .filter(({ topic }) => !topic.startsWith("$sendoff.") && topic === (filter.topic ?? topic));
  });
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

/** Deletes all messages, quarantined ones too, inbox records and barriers, so that their ids can be used again. */
export function reset<C extends Connection>(connection: C): Returned<C, void> {
  return run(connection, function* (dialect) {
    for (const table of [...TABLES, ...MORE_TABLES[dialect]]) yield* execute(`DELETE FROM ${qualified(dialect, table)}`);
  });
}

/** Returns the headers and body of a signed request that delivers the message, to pass to a handler. */
export function delivery(message: Message, options: VerifyOptions = {}): [headers: Record<string, string>, body: Buffer] {
  const { id, source, topic, key, headers, body } = buildMessage(message);
  const fields = Object.entries({ "sendoff-id": id, "sendoff-source": source, "sendoff-topic": topic });
  if (key !== null) fields.push(["sendoff-key", key]);
  for (const [name, value] of Object.entries(headers)) {
    fields.push([`sendoff-header-${Buffer.from(name).toString("hex")}`, value]);
  }
  const signedId = webhookId(source, id);
  const timestamp = String(Math.floor(Date.now() / 1000));
  const signatures = parseSecrets(options.secrets).map((secret) => sign(secret, signedId, timestamp, body));
  const request = {
    ...Object.fromEntries(fields.map(([name, value]) => [name, encodeURIComponent(value)])),
    "content-type": Object.entries(headers).find(([name]) => /^content-type$/i.test(name))?.[1] ?? "application/octet-stream",
    "sendoff-encoded": fields.map(([name]) => name).join(" "),
    "webhook-id": signedId,
    "webhook-timestamp": timestamp,
    "webhook-signature": signatures.join(" "),
  };
  return [request, body];
}
