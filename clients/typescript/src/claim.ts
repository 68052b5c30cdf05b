// Keeps a handler from committing after its delivery was taken over or discarded, and stores its result under its claim.

import type { Dialect } from "./drivers/driver.js";
import { SendoffError } from "./errors.js";
import { execute, type Operation, qualified, query } from "./operation.js";
import { sharedQuery } from "./shared-query.js";

export type Claim = [seq: number, token: number];
export type ClaimedResult = [claim: Claim, json: string];

/** Also the text of PostgreSQL's error. */
const LOST = "the delivery was taken over or discarded";

/** Run it after the last handler: its locks would make a takeover wait. */
export function* checkClaims(dialect: Dialect, claims: Claim[]): Operation<void> {
  if (claims.length === 0) return;
  if (dialect === "postgres") return void (yield* query(postgresCheck(claims)));
  // One lookup for each, because a scan would lock other deliveries.
  const lock = dialect === "mysql" ? " LOCK IN SHARE MODE" : "";
  const isHeld = `(SELECT claim FROM sendoff_outbox_delivery WHERE seq = CAST(? AS SIGNED)${lock}) = CAST(? AS SIGNED)`;
  const [row] = yield* query(`SELECT ${claims.map(() => isHeld).join(" AND ")} AS held`, claims.flat().map(String));
  if (Number(row?.["held"]) !== 1) throw claimLost();
}

/** Run it after `checkClaims`, just before the commit. */
export function* keepResults(dialect: Dialect, results: ClaimedResult[]): Operation<void> {
  for (const [[seq, claim], result] of results) {
    if (dialect === "postgres") {
      const call = `${qualified(dialect, "delivery_keep_result")}(?::text::bigint, ?::text::bigint, ?::text)`;
      yield* query(`SELECT ${call}::text AS kept`, [String(seq), String(claim), result]);
    } else {
      yield* execute(...sharedQuery(dialect, "keep-result", { seq, claim, result }));
    }
  }
}

/** It has no parameters, so that it can share a round trip. */
export function postgresCheck(claims: Claim[]): string {
  const calls = claims.map((claim) => `${qualified("postgres", "delivery_check_claim")}(${claim.map(Number).join(", ")})`);
  return `SELECT ${calls.join(" AND ")} AS held`;
}

export function isClaimLost(error: unknown): boolean {
  return String(Object(error).message).includes(LOST);
}

export function claimLost(): SendoffError {
  return new SendoffError("claim_lost", LOST);
}
