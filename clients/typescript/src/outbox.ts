// Writes messages to the outbox.

import type { Connection, Returned } from "./connection.js";
import type { Dialect } from "./drivers/driver.js";
import { buildMessage, type Message, type ValidMessage } from "./message.js";
import { bindText, execute, type Operation, qualified, query, write } from "./operation.js";

/** Adds a message to the transaction and returns its id. The relay publishes it after the commit. */
export function send<C extends Connection>(tx: C, message: Message): Returned<C, string> {
  return write(tx, function* (dialect) {
    const valid = buildMessage(message);
    yield* insert(dialect, valid);
    return valid.id;
  });
}

export function* insert(dialect: Dialect, message: ValidMessage): Operation<void> {
  const { id, source, topic, key, headers, body, dueAt } = message;
  const texts = [id, source, topic, key, JSON.stringify(headers)].map((text) => bindText(dialect, text));
  if (dialect === "postgres") {
    yield* query(
      `SELECT ${qualified(dialect, "send")}(id => ?::text, source => ?::text, topic => ?::text, key => ?::text,
        headers => ?::text::jsonb, body => ?::bytea, due_at => ?::text::timestamptz)`,
      [...texts, body, dueAt && dueAt.toISOString()],
    );
  } else {
    yield* execute(
      `INSERT INTO sendoff_outbox (id, source, topic, \`key\`, headers, body, due_at)
        VALUES (?, ?, ?, ?, ?, ?, CAST(? AS ${dialect === "mysql" ? "SIGNED" : "INTEGER"}) * 1000)`,
      [...texts, body, dueAt && String(dueAt.getTime())],
    );
  }
}
