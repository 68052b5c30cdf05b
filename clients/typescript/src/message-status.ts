// Reads what has become of a message. The rule is in the query, which all clients share.

import type { Connection, Returned } from "./connection.js";
import type { Dialect, Row } from "./drivers/driver.js";
import { invalid } from "./errors.js";
import { bindText, type Operation, qualified, query, readText, run } from "./operation.js";
import { QUERIES } from "./queries.js";
import { settings } from "./settings.js";
import { checkName, checkOptions, type Identifier, integerAsText, NAME_BYTES_MAX } from "./validate.js";

/** A newer schema may add others. */
export type MessageState =
  | "quarantined"
  | "retrying"
  | "running"
  | "waiting"
  | "delayed"
  | "discarded"
  | "skipped"
  | "superseded"
  | "handled"
  | "unknown"
  | (string & {});

export interface DeliveryStatus {
  subscriber: string;
  state: MessageState;
  attempts: number;
  error: string | null;
}

export interface MessageStatus {
  /** It is `unknown` if the message was never sent, or if no record of it is left. */
  state: MessageState;
  attempts: number;
  error: string | null;
  /** Empty until a worker has taken the message. */
  subscribers: DeliveryStatus[];
}

/**
 * Returns the state of a message, as a whole and for each subscriber. It needs no transaction and no worker.
 *
 * An id that no message could have, such as an empty one, has the state `unknown`.
 */
export function messageStatus<C extends Connection>(
  db: C,
  id: Identifier,
  options: { source?: string | undefined } = {},
): Returned<C, MessageStatus> {
  return run(db, function* (dialect): Operation<MessageStatus> {
    checkOptions("the options", options, ["source"]);
    const source = checkName("the source", options.source ?? settings.source);
    const text = storableId(id);
    if (text === undefined) return { state: "unknown", attempts: 0, error: null, subscribers: [] };

    const statuses = (yield* readRows(dialect, text, source)).map(toStatus);
    const { state, attempts, error } = statuses[0]!;
    return { state, attempts, error, subscribers: statuses.filter(({ subscriber }) => subscriber !== "") };
  });
}

/** Returns undefined for an id that no message can have. An id often comes from a URL, and the database would refuse some. */
export function storableId(id: Identifier): string | undefined {
  const text = integerAsText(id);
  if (typeof text !== "string") throw invalid("the id must be a string or an integer");

  const canBeStored = text !== "" && text.isWellFormed() && !text.includes("\0") && Buffer.byteLength(text) <= NAME_BYTES_MAX;
  return canBeStored ? text : undefined;
}

function readRows(dialect: Dialect, id: string, source: string): Operation<Row[]> {
  if (dialect === "postgres") {
    return query(`SELECT subscriber, state, attempts, error FROM ${qualified(dialect, "outbox_message_status")}(?::text, ?::text)`, [id, source]);
  }

  const sql = QUERIES["message-status"][dialect];
  const values = Array.from(sql.matchAll(/\?/g), (_, index) => bindText(dialect, index % 2 === 0 ? id : source));
  return query(sql, values);
}

function toStatus({ subscriber, state, attempts, error }: Row): DeliveryStatus {
  return { subscriber: readText(subscriber)!, state: readText(state)!, attempts: Number(attempts), error: readText(error) };
}
