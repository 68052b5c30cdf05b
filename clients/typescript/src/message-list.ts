// Lists and counts messages. The rules are in the queries, which all clients share.

import type { Connection, Returned } from "./connection.js";
import type { Dialect, Row } from "./drivers/driver.js";
import { invalid } from "./errors.js";
import { KEY_BYTES_MAX } from "./message.js";
import { type DeliveryDetails, POSTGRES_COLUMNS, queryDetails, toDetails } from "./message-details.js";
import type { MessageState } from "./message-status.js";
import { type Operation, qualified, query, run } from "./operation.js";
import { bindParameter, readColumn, sharedQuery } from "./shared-query.js";
import { checkFlag, checkOptions, checkText, type Identifier, integerAsText } from "./validate.js";

const STATES = ["quarantined", "retrying", "running", "waiting", "delayed", "discarded", "skipped", "superseded", "handled"] as const;
const NAMES = ["subscriber", "topic", "key"];
const LIMIT = { default: 50, max: 1000 };
const CURSOR = /^(0|[1-9]\d{0,17})(-(0|[1-9]\d{0,17})){2}$/;

/** The states that can be listed and counted. */
export type ListedState = (typeof STATES)[number];

/** A property that is null or undefined selects every message. All sources are included. */
export interface MessageFilter {
  /** Only this subscriber's messages, including those of its topics that are still in the outbox. */
  subscriber?: string | null | undefined;
  /** Only those with exactly this topic. */
  topic?: string | null | undefined;
  key?: Identifier | null | undefined;
}

export interface ListOptions extends MessageFilter {
  state?: MessageState | null | undefined;
  /** The `next` of the previous page. */
  after?: string | null | undefined;
  /** The size of a page, from 1 to 1,000. Default 50. */
  limit?: number | undefined;
  /**
   * Also read headers and bodies. On PostgreSQL, the role must be allowed to select them.
   *
   * `JSON.stringify`, spreading and `console.log` leave out the `headers`, `body` and `json()` that `withBodies` adds.
   * Copy the ones that you want to serve.
   */
  withBodies?: boolean | undefined;
}

export interface MessagePage {
  /** A message has an entry for each of its subscribers. */
  messages: DeliveryDetails[];
  /** Null on the last page. An earlier page is short or even empty if few of the rows that it read match. */
  next: string | null;
}

export interface MessageCounts {
  /** A message counts once for each of its subscribers. */
  counts: Record<ListedState, number>;
  /** The states whose count stopped early, and so is only a lower bound. */
  capped: ListedState[];
}

type Names = Record<"subscriber" | "topic" | "key", string | null>;

/** Returns a page of messages: those in the outbox, then the unfinished ones, and then the ended ones. Each part is newest first. */
export function listMessages<C extends Connection>(db: C, options: ListOptions = {}): Returned<C, MessagePage> {
  return run(db, function* (dialect): Operation<MessagePage> {
    const rows = yield* readPage(dialect, options);

    // A page without messages still has a row, for its cursor.
    const messages = rows.filter((row) => row["id"] !== null).map((row) => toDetails(dialect, row));
    return { messages, next: readColumn(rows[0]!, "next") };
  });
}

/** Counts the messages in each state. */
export function countMessages<C extends Connection>(db: C, filter: MessageFilter = {}): Returned<C, MessageCounts> {
  return run(db, function* (dialect): Operation<MessageCounts> {
    const found: MessageCounts = { counts: {} as MessageCounts["counts"], capped: [] };
    for (const row of yield* readCounts(dialect, filter)) {
      const state = readColumn(row, "state") as ListedState;
      found.counts[state] = Number(readColumn(row, "messages"));
      if (Number(readColumn(row, "is_capped")) === 1) found.capped.push(state);
    }
    return found;
  });
}

function readPage(dialect: Dialect, options: ListOptions): Operation<Row[]> {
  checkOptions("the options", options, [...NAMES, "state", "after", "limit", "withBodies"]);
  const { subscriber, topic, key } = checkNames(options);
  const { state = null, after = null, limit = LIMIT.default } = options;
  const withBodies = checkFlag("withBodies", options.withBodies);

  if (state !== null && !STATES.includes(state as ListedState)) throw invalid(`the state must be one of ${STATES.join(", ")}`);
  if (after !== null && !(typeof after === "string" && CURSOR.test(after))) throw invalid("after must be the next of an earlier page");
  if (!Number.isInteger(limit) || limit < 1 || limit > LIMIT.max) throw invalid(`the limit must be a whole number from 1 to ${LIMIT.max}`);

  // In the order of the function's parameters.
  const parameters = { subscriber, state, topic, key, after, max_rows: limit, with_bodies: withBodies };
  if (dialect !== "postgres") return queryDetails(dialect, sharedQuery(dialect, "list-messages", parameters), ", next");

  const call = `${qualified(dialect, "outbox_list_messages")}(?::text, ?::text, ?::text, ?::text, ?::text, ?::text::integer, ?::text::boolean)`;
  return query(`SELECT ${POSTGRES_COLUMNS}, next FROM ${call}`, Object.values(parameters).map((value) => bindParameter(dialect, value)));
}

function readCounts(dialect: Dialect, filter: MessageFilter): Operation<Row[]> {
  checkOptions("the filter", filter, NAMES);
  const names = checkNames(filter);
  if (dialect !== "postgres") return query(...sharedQuery(dialect, "count-messages", names));

  const call = `${qualified(dialect, "outbox_count_messages")}(?::text, ?::text, ?::text)`;
  return query(`SELECT state, messages::text, is_capped::text FROM ${call}`, [names.subscriber, names.topic, names.key]);
}

function checkNames({ subscriber, topic, key }: MessageFilter): Names {
  const check = (what: string, value: unknown = null): string | null => (value === null ? null : checkText(what, value, KEY_BYTES_MAX));
  return { subscriber: check("the subscriber", subscriber), topic: check("the topic", topic), key: check("the key", integerAsText(key)) };
}
