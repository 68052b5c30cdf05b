// Helpers for an application's tests.

import type { Connection, Returned } from "./connection.js";
import type { Dialect } from "./drivers/driver.js";
import { buildMessage, type Message } from "./message.js";
import { execute, qualified, run } from "./operation.js";
import { parseSecrets, sign, webhookId } from "./signature.js";
import { readOutbox, type SentMessage } from "./stored.js";
import { matches } from "./topics.js";
import { checkOptions } from "./validate.js";
import type { VerifyOptions } from "./webhook.js";
import { forgetAllProgress } from "./worker/progress.js";

export type { SentMessage };

const TABLES = [
  "outbox", "message_key", "inbox", "inbox_claim", "inbox_quarantine", "outbox_fanned_out", "outbox_delivery", "outbox_outcome",
  "outbox_activity", "outbox_abort", "outbox_result", "barrier_result", "barrier_evidence", "barrier_member",
];
const MORE_TABLES: Record<Dialect, string[]> = {
  postgres: ["barrier"],
  mysql: ["barrier_state", "barrier", "barrier_lock", "outbox_blocker"],
  sqlite: ["barrier_group", "barrier"],
};

/** Lists the messages that are in the outbox, in the order they were sent. `topic` may be a pattern. A relay removes those that it publishes. */
export function sent<C extends Connection>(connection: C, filter: { topic?: string } = {}): Returned<C, SentMessage[]> {
  return run(connection, function* (dialect) {
    checkOptions("the filter", filter, ["topic"]);
    const messages = yield* readOutbox(dialect);
    return [...messages.values()].filter(({ topic }) => !topic.startsWith("$sendoff.") && matches(filter.topic ?? ">", topic));
  });
}

/** Deletes all messages and deliveries, quarantined ones too, inbox records and barriers, so that their ids can be used again. */
export function reset<C extends Connection>(connection: C): Returned<C, void> {
  return run(connection, function* (dialect) {
    for (const name of [...TABLES, ...MORE_TABLES[dialect]]) yield* execute(`DELETE FROM ${qualified(dialect, name)}`);

    forgetAllProgress();
  });
}

/** Returns the headers and body of a signed request that delivers the message, to pass to a handler. */
export function delivery(message: Message, options: VerifyOptions = {}): [headers: Record<string, string>, body: Buffer] {
  // What `sent` returns has a method `json`, which a copy leaves out.
  const { id, source, topic, key, headers, body } = buildMessage(typeof message?.json === "function" ? { ...message } : message);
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
