// Validates barrier calls. On MySQL and SQLite the caller sees no later refusal, so this checks all that it can.

import type { Dialect } from "../drivers/driver.js";
import { BarrierRefused, invalid, InvalidInput } from "../errors.js";
import { checkHeaders, headerEntries } from "../message.js";
import {
  checkName,
  checkNonEmpty,
  checkOptions,
  checkPattern,
  checkSize,
  checkTopic,
  type Identifier,
  integerAsText,
  toJson,
} from "../validate.js";
import { JSON_DEPTH_MAX, toOutcome } from "./outcome.js";

export interface Scope {
  /** Barriers of different tenants can have the same id. PostgreSQL only. */
  tenant?: string | undefined;
}

export interface CreateOptions extends Scope {
  /** The continuation's topic. Without it, no message is sent. */
  continueWith?: string | undefined;
  /** Headers for the continuation, and not for the members. Names that start with `sendoff-` are reserved. */
  headers?: Readonly<Record<string, string>> | undefined;
  /** A JSON value for the continuation's handler to read with `barrier.state`. */
  state?: unknown;
  /** Counted from the barrier's creation, and rounded up to whole seconds. */
  deadlineMs?: number | undefined;
  /** Whether the deadline only marks the barrier as overdue (the default) or sends the continuation. */
  onDeadline?: "mark" | "continue" | undefined;
  /** The topics whose handlers acknowledge the members. The deadline then waits only for their earlier messages. */
  answeredBy?: string | readonly string[] | undefined;
  /** Complete after this many members instead of all. */
  atLeast?: number | undefined;
  /** Which members count towards `atLeast`. Default `resolved`. */
  counting?: "resolved" | "successful" | undefined;
  firstFailureEnds?: boolean | undefined;
  /** If false, the barrier can grow, and does not complete until it is sealed. */
  sealed?: boolean | undefined;
  /** Refuse if the barrier exists with other members or options. Always so on MySQL and SQLite. */
  strict?: boolean | undefined;
  /** The barrier of which this one becomes a member, named by its id. */
  parent?: Identifier | undefined;
}

export interface CancelOptions extends Scope {
  /** Also fire the `signal` of the batch's running handlers. Their transactions stay open. */
  abort?: boolean | undefined;
}

export interface AckOptions extends Scope {
  /** Whether the member succeeded. Default: true, unless there is an `error`. */
  ok?: boolean | undefined;
  /** Stored as text. A failure's error is shortened to fit. */
  error?: unknown;
  /** A JSON value for `barrier.results`. */
  result?: unknown;
}

export interface Address {
  id: string;
  tenant: string;
}

/** A command's fields, named as in its JSON form. */
export type Fields = Record<string, unknown>;

export const MEMBERS_MAX = 1_000_000;
const MEMBER_BYTES_MAX = 1024;
const STATE_BYTES_MAX = 262_144;
const ANSWER_TOPICS_MAX = 100;
const DEADLINE_S_MAX = 601_200;
/** Sendoff's own headers of a continuation are accepted and ignored, so that its handler can pass them on. */
const RESERVED_HEADER = /^sendoff-(?!barrier(-epoch|-reason)?$)/i;

export const CREATE_OPTIONS = [
  "continueWith",
  "headers",
  "state",
  "deadlineMs",
  "onDeadline",
  "answeredBy",
  "atLeast",
  "counting",
  "firstFailureEnds",
  "sealed",
  "strict",
  "parent",
];
export const ACK_OPTIONS = ["ok", "error", "result"];

export function checkAddress(dialect: Dialect, id: Identifier, options: Scope, known: string[] = []): Address {
  checkOptions("the options", options, [...known, "tenant"]);
  const { tenant = "" } = options;
  if (tenant !== "" && dialect !== "postgres") throw invalid("barrier tenants need PostgreSQL");
  return { id: checkName("the barrier's id", integerAsText(id)), tenant: tenant === "" ? "" : checkName("the tenant", tenant) };
}

export function checkParent(child: Address, { parent }: CreateOptions): string | undefined {
  if (parent === undefined) return undefined;
  const id = checkName("the parent", integerAsText(parent));
  if (id === child.id || child.tenant !== "") throw invalid("the parent must be another barrier, and neither can have a tenant");
  return id;
}

export function checkMembers(members: Iterable<Identifier>): string[] {
  // A string is iterable too, by character.
  if (typeof members !== "object" || !(Symbol.iterator in Object(members))) throw invalid("the members must be an array");
  const names = new Set<string>();
  for (const member of members) {
    if (names.size === MEMBERS_MAX) throw new InvalidInput("too_large", `the limit is ${MEMBERS_MAX} members`);
    const name = checkNonEmpty(`member ${names.size + 1}`, integerAsText(member), MEMBER_BYTES_MAX);
    if (names.has(name)) throw new BarrierRefused("duplicate_name", `the member ${JSON.stringify(name)} is listed twice`);
    names.add(name);
  }
  return [...names];
}

export function checkPlan(members: string[], options: CreateOptions): Fields {
  const { continueWith, state, deadlineMs, onDeadline = "mark", atLeast, counting = "resolved" } = options;
  const { firstFailureEnds = false, sealed = true, strict = false } = options;
  checkChoice("onDeadline", onDeadline, ["mark", "continue"]);
  checkChoice("counting", counting, ["resolved", "successful"]);
  for (const [name, flag] of Object.entries({ firstFailureEnds, sealed, strict })) checkChoice(name, flag, [true, false]);
  if (continueWith !== undefined) checkTopic("continueWith", continueWith);
  if (state !== undefined) {
    checkSize("the state", Buffer.byteLength(toJson("the state", state, JSON_DEPTH_MAX)), STATE_BYTES_MAX);
  }
  if (deadlineMs === undefined) {
    if (onDeadline === "continue") throw invalid("onDeadline needs deadlineMs");
  } else if (!(Number.isFinite(deadlineMs) && deadlineMs > 0 && deadlineMs <= DEADLINE_S_MAX * 1000)) {
    throw invalid(`deadlineMs must be above 0 and at most ${DEADLINE_S_MAX * 1000}`);
  }
  if (atLeast !== undefined) {
    if (!Number.isSafeInteger(atLeast) || atLeast < 1) throw invalid("atLeast must be a whole number from 1");
    if (sealed && members.length > 0 && atLeast > members.length) throw invalid("atLeast exceeds the number of members");
  }
  const topics = [options.answeredBy ?? []].flat().map(checkPattern);
  if (topics.length > ANSWER_TOPICS_MAX) throw invalid(`answeredBy has more than ${ANSWER_TOPICS_MAX} topics`);
  return {
    members,
    ...(topics.length > 0 && { answered_by: topics }),
    continue_with: continueWith,
    headers: checkContinuationHeaders(options),
    state,
    deadline_s: deadlineMs && Math.ceil(deadlineMs / 1000),
    on_deadline: options.onDeadline,
    at_least: atLeast,
    counting: options.counting,
    first_failure_ends: firstFailureEnds,
    sealed,
  };
}

/** Returns undefined if there are none. */
function checkContinuationHeaders({ headers }: CreateOptions): Record<string, string> | undefined {
  const entries = headerEntries(headers);
  const checked = checkHeaders(entries);

  const reserved = entries.find(([name]) => RESERVED_HEADER.test(name));
  if (reserved) throw invalid(`the header ${JSON.stringify(reserved[0])} is reserved`);
  return entries.length > 0 ? checked : undefined;
}

export function checkAck(dialect: Dialect, member: Identifier, { error, ok, result }: AckOptions): Fields {
  if (ok !== undefined) checkChoice("ok", ok, [true, false]);
  const name = checkNonEmpty("the member", integerAsText(member), MEMBER_BYTES_MAX);
  return { member: name, ...toOutcome(dialect, ok, error, result) };
}

export function checkChoice(what: string, value: unknown, choices: unknown[]): void {
  if (!choices.includes(value)) throw invalid(`${what} must be ${choices.join(" or ")}`);
}
