// Changes barriers. PostgreSQL does so at once. Elsewhere a change is an outbox row that the relay applies, so there
// is no result, and a refusal is quarantined.

import type { Connection, Returned } from "../connection.js";
import type { Dialect } from "../drivers/driver.js";
import { BarrierRefused } from "../errors.js";
import { buildCommand, type ValidMessage } from "../message.js";
import { type Operation, qualified, query, write } from "../operation.js";
import { insert } from "../outbox.js";
import type { Identifier } from "../validate.js";
import {
  ACK_OPTIONS,
  type AckOptions,
  type Address,
  type CancelOptions,
  checkAck,
  checkAddress,
  checkChoice,
  checkMembers,
  checkParent,
  checkPlan,
  CREATE_OPTIONS,
  type CreateOptions,
  type Fields,
  type Scope,
} from "./input.js";
import { throwUnlessIgnored } from "./late.js";

/** Longer lists are split, so that each command is small and quickly applied. */
export const COMMAND_MEMBERS_MAX = 1000;

export interface Created {
  id: string;
  existing: boolean;
  /** The existing barrier has other members or options. */
  differs: boolean;
  complete: boolean;
}

export interface Acknowledged {
  /** The member already had an outcome, which stands. */
  duplicate: boolean;
  complete: boolean;
  /** For a duplicate: whether the two outcomes differ. */
  conflict?: boolean;
}

export interface Changed {
  id: string;
  /** How many members were added. */
  members: number;
  complete: boolean;
  epoch: number;
}

/** Creates a barrier, unless it exists. Only PostgreSQL returns a result. */
export function create<C extends Connection>(
  tx: C,
  id: Identifier,
  members: Iterable<Identifier>,
  options: CreateOptions = {},
): Returned<C, Created | undefined> {
  return write(tx, (dialect) => creation(dialect, checkAddress(dialect, id, options, CREATE_OPTIONS), checkMembers(members), options));
}

export function* creation(
  dialect: Dialect,
  address: Address,
  members: string[],
  options: CreateOptions,
  { nestsExisting = true } = {},
): Operation<Created | undefined> {
  const [plan, parent] = [checkPlan(members, options), checkParent(address, options)];
  // On PostgreSQL, a missing parent is refused before the child is written.
  if (parent !== undefined) yield* extend(dialect, "add", parent, []);
  const created = yield* dialect === "postgres"
    ? call<Created>(plan["headers"] ? "barrier_create_with_headers" : "barrier_create", { ...address, ...plan, answered_by: undefined, strict: options.strict })
    : enqueue(dialect, "create", address, plan);
  if (plan["answered_by"] && created?.existing === false) yield* call("barrier_answered_by", { ...address, topics: plan["answered_by"] });
  if (parent !== undefined && (nestsExisting || !created?.existing)) yield* extend(dialect, "nest", parent, [address.id]);
  return created;
}

/** Adds members, even to a sealed barrier. */
export function* extend(dialect: Dialect, action: "add" | "nest", id: string, members: string[]): Operation<void> {
  if (dialect === "postgres") {
    // An unsealed one grows at once, or `seal` would overtake the command.
    try {
      yield* change(dialect, "grow", id, {}, { members });
      if (action === "add") return;
    } catch (error) {
      if (!(error instanceof BarrierRefused && ["conflict", "cancelled"].includes(error.code))) throw error;
    }
  }
  for (const command of extensions(action, id, members)) yield* insert(dialect, command);
}

export function* extensions(action: "add" | "nest", id: string, members: string[]): Iterable<ValidMessage> {
  for (let start = 0; start < members.length; start += COMMAND_MEMBERS_MAX) {
    yield buildCommand(action, id, { members: members.slice(start, start + COMMAND_MEMBERS_MAX) });
  }
}

/** Records a member's outcome. Its first outcome counts. Only PostgreSQL returns a result. */
export function ack<C extends Connection>(
  tx: C,
  id: Identifier,
  member: Identifier,
  options: AckOptions = {},
): Returned<C, Acknowledged | undefined> {
  return write(tx, function* (dialect) {
    const address = checkAddress(dialect, id, options, ACK_OPTIONS);
    const fields = checkAck(dialect, member, options);
    if (dialect !== "postgres") return yield* enqueue(dialect, "ack", address, fields);
    try {
      return yield* call<Acknowledged>("barrier_ack", { ...address, ...fields });
    } catch (error) {
      throwUnlessIgnored(error);
      return { duplicate: false, complete: false };
    }
  });
}

/** Adds members to a barrier that is not sealed. */
export function grow<C extends Connection>(
  tx: C,
  id: Identifier,
  members: Iterable<Identifier>,
  options: Scope = {},
): Returned<C, Changed | undefined> {
  return write(tx, (dialect) => change(dialect, "grow", id, options, { members: checkMembers(members) }));
}

/** Fixes the list of members, so that the barrier can complete. */
export function seal<C extends Connection>(tx: C, id: Identifier, options: Scope = {}): Returned<C, Changed | undefined> {
  return write(tx, (dialect) => change(dialect, "seal", id, options, {}));
}

/** Ends a barrier without a continuation, and skips a batch's members that have not started. */
export function cancel<C extends Connection>(tx: C, id: Identifier, options: CancelOptions = {}): Returned<C, Changed | undefined> {
  return write(tx, (dialect) => {
    const { tenant } = checkAddress(dialect, id, options, ["abort"]);
    checkChoice("abort", options.abort ?? false, [true, false]);
    return change(dialect, options.abort ? "abort" : "cancel", id, { tenant }, {});
  });
}

function change(dialect: Dialect, action: string, id: Identifier, scope: Scope, fields: Fields): Operation<Changed | undefined> {
  const address = checkAddress(dialect, id, scope);
  if (dialect !== "postgres") return enqueue(dialect, action, address, fields);
  return call<Changed>("barrier_change", { ...address, action, ...fields });
}

function* enqueue(dialect: Dialect, action: string, { id }: Address, fields: Fields): Operation<undefined> {
  yield* insert(dialect, buildCommand(action, id, fields));
}

/** The arguments that are not text. They are bound as JSON. */
const ARGUMENTS: Record<string, string> = {
  members: "members => ARRAY(SELECT jsonb_array_elements_text(?::text::jsonb))",
  topics: "topics => ARRAY(SELECT jsonb_array_elements_text(?::text::jsonb))",
  headers: "headers => ?::text::jsonb",
  state: "state => ?::text::jsonb",
  deadline_s: "deadline => make_interval(secs => ?::text::float8)",
  at_least: "at_least => ?::text::bigint",
  first_failure_ends: "first_failure_ends => ?::text::boolean",
  sealed: "sealed => ?::text::boolean",
  strict: "strict => ?::text::boolean",
  ok: "ok => ?::text::boolean",
  result: "result => ?::text::jsonb",
};

function* call<T>(name: string, fields: Fields): Operation<T> {
  const given = Object.entries(fields).filter(([, value]) => value !== undefined);
  const list = given.map(([field]) => ARGUMENTS[field] ?? `${field} => ?::text`).join(", ");
  const values = given.map(([field, value]) => (field in ARGUMENTS ? JSON.stringify(value) : String(value)));
  const [row] = yield* query(`SELECT ${qualified("postgres", name)}(${list})::text AS answer`, values);
  const answer = JSON.parse(String(row?.["answer"])) as { refused?: string; detail: string; near?: string[] };
  if (answer.refused === undefined) return answer as T;
  const near = answer.near?.length ? `; did you mean ${answer.near.map((text) => JSON.stringify(text)).join(" or ")}?` : "";
  throw new BarrierRefused(answer.refused, answer.detail + near);
}
