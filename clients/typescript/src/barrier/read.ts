// Reads barriers. On MySQL and SQLite, a change is visible once a relay has applied it.

import type { Connection, Returned } from "../connection.js";
import type { Dialect, Row } from "../drivers/driver.js";
import { BarrierRefused } from "../errors.js";
import { bindText, type Operation, qualified, query, readBinary, readText, run } from "../operation.js";
import type { Identifier } from "../validate.js";
import { type Address, checkAddress, type Scope } from "./input.js";

export interface Status {
  state: "open" | "closing" | "complete" | "deadline" | "cancelled" | "expired";
  /** Why it ended, or null. */
  reason: "all" | "policy" | "unmet" | "first_failure" | "deadline" | "cancelled" | null;
  epoch: number;
  sealed: boolean;
  /** The value that was given as `state`, or null. */
  stateValue: unknown;
}

export interface MemberResult {
  member: string;
  status: "ok" | "failed" | "pending" | "missing";
  error: string | null;
  result: unknown;
  /** How the member's message last ended, if its batch does not count that. */
  late?: { status: "ok" | "failed"; error: string | null; result: unknown };
}

const STATUS = {
  mysql: `SELECT b.state, b.reason, b.epoch, CAST(b.sealed AS SIGNED) AS sealed, s.state_value AS value
    FROM sendoff_barrier b LEFT JOIN sendoff_barrier_state s ON s.barrier = b.no
    WHERE b.tenant = '' AND b.id = ? ORDER BY b.no DESC LIMIT 1`,
  sqlite: `SELECT state, reason, epoch, sealed, state_value AS value
    FROM sendoff_barrier WHERE tenant = '' AND id = ? AND NOT gone`,
};

const RESULTS = {
  mysql: `SELECT m.barrier, m.name, m.outcome,
      CASE m.state WHEN -1 THEN 'ok' WHEN -2 THEN 'failed' WHEN b.generation THEN 'pending' ELSE 'missing' END AS status
    FROM sendoff_barrier b JOIN sendoff_barrier_member m ON m.barrier = b.no AND m.name > ''
    WHERE b.no = (SELECT MAX(no) FROM sendoff_barrier WHERE tenant = '' AND id = ?)`,
  sqlite: `SELECT m.barrier, m.name, m.outcome,
      CASE WHEN m.missing THEN 'missing' WHEN m.ok THEN 'ok' WHEN NOT m.ok THEN 'failed' ELSE 'pending' END AS status
    FROM sendoff_barrier b JOIN sendoff_barrier_member m ON m.barrier = b.no
    WHERE b.tenant = '' AND b.id = ? AND NOT b.gone`,
};

/** Returns a barrier's status, or null if there is no such barrier. */
export function status<C extends Connection>(db: C, id: Identifier, options: Scope = {}): Returned<C, Status | null> {
  return run(db, function* (dialect) {
    return yield* readStatus(dialect, checkAddress(dialect, id, options));
  });
}

/** Returns the value that was given as `state`, or null. */
export function state<C extends Connection>(db: C, id: Identifier, options: Scope = {}): Returned<C, unknown> {
  return run(db, function* (dialect) {
    return (yield* existing(dialect, checkAddress(dialect, id, options))).stateValue;
  });
}

/** Returns every member with its outcome, in the byte order of their names. */
export function results<C extends Connection>(db: C, id: Identifier, options: Scope = {}): Returned<C, MemberResult[]> {
  return run(db, function* (dialect) {
    const address = checkAddress(dialect, id, options);
    yield* existing(dialect, address);
    return (yield* resultRows(dialect, address)).map((row) => toResult(dialect, row));
  });
}

function* resultRows(dialect: Dialect, { id, tenant }: Address): Operation<Row[]> {
  if (dialect !== "postgres") {
    return yield* query(
      `SELECT r.name, r.outcome, r.status, (SELECT NULLIF(coalesce(l.final_outcome, l.last_failure), l.outcome) FROM sendoff_barrier_member l
          WHERE l.barrier = r.barrier AND l.name = r.name AND r.status <> 'ok') AS late
        FROM (${RESULTS[dialect]}) r ORDER BY r.name`,
      [bindText(dialect, id)],
    );
  }

  const late = `CASE WHEN status <> 'ok' THEN ${qualified(dialect, "barrier_late")}(b.id, member_bytes, b.tenant) END`;
  return yield* query(
    `SELECT encode(member_bytes, 'hex') AS name, status, jsonb_build_object('error', error, 'result', result)::text AS outcome, (${late})::text AS late
      FROM (SELECT ?::text AS id, ?::text AS tenant) b, ${qualified(dialect, "barrier_results")}(id => b.id, tenant => b.tenant)`,
    [id, tenant],
  );
}

function toResult(dialect: Dialect, row: Row): MemberResult {
  const details = ({ error = null, result = null }: Row): Row => ({ error, result });
  const late = readJson(row["late"]) as Row | null;
  return {
    member: String(readBinary(dialect, row["name"])),
    status: readText(row["status"]),
    ...details((readJson(row["outcome"]) ?? {}) as Row),
    ...(late && { late: { status: late["ok"] ? "ok" : "failed", ...details(late) } }),
  } as MemberResult;
}

function* existing(dialect: Dialect, address: Address): Operation<Status> {
  const found = yield* readStatus(dialect, address);
  if (!found) throw new BarrierRefused("not_found", `there is no barrier ${JSON.stringify(address.id)}`);
  return found;
}

function* find(dialect: Dialect, { id, tenant }: Address): Operation<Row | undefined> {
  const [row] = yield* dialect === "postgres"
    ? query(
        `SELECT s->>'state' AS state, s->>'reason' AS reason, s->>'epoch' AS epoch, (s->'sealed')::boolean::int AS sealed,
            (s->'state_value')::text AS value
          FROM ${qualified(dialect, "barrier_status")}(id => ?::text, tenant => ?::text) AS s WHERE s IS NOT NULL`,
        [id, tenant],
      )
    : query(STATUS[dialect], [bindText(dialect, id)]);
  return row;
}

export function* readStatus(dialect: Dialect, address: Address): Operation<Status | null> {
  const row = yield* find(dialect, address);
  if (!row) return null;
  return {
    state: readText(row["state"]) as Status["state"],
    reason: readText(row["reason"]) as Status["reason"],
    epoch: Number(row["epoch"]),
    sealed: Number(row["sealed"]) === 1,
    stateValue: readJson(row["value"]),
  };
}

function readJson(column: unknown): unknown {
  return JSON.parse(readText(column) ?? "null");
}
