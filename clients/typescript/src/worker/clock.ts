// Lets time pass in a drain.

import type { Dialect } from "../drivers/driver.js";
import { execute, type Operation, qualified, query, readText } from "../operation.js";

/** The database's clock, in the unit of `due_at`. */
export const NOW: Record<Dialect, string> = {
  postgres: "clock_timestamp()",
  mysql: "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))",
  sqlite: "round((julianday('now') - 2440587.5) * 86400000) * 1000",
};

/** Returns milliseconds. */
export function* untilNextDue(dialect: Dialect): Operation<number> {
  const [outbox, gap] = [qualified(dialect, "outbox"), `min(due_at) - ${NOW[dialect]}`];
  const micros = dialect === "postgres" ? `(extract(epoch FROM ${gap}) * 1000000)::text` : `CAST(${gap} AS CHAR)`;
  const [next] = yield* query(`SELECT ${micros} AS gap FROM ${outbox} WHERE due_at > ${NOW[dialect]}`);
  return Math.max(1, Math.ceil(Number(readText(next?.["gap"] ?? null) ?? Infinity) / 1000));
}

/** Brings due times and deadlines forward. */
export function* advance(dialect: Dialect, ms: number): Operation<void> {
  const amount = dialect === "postgres" ? `interval '${ms} milliseconds'` : `${ms}000`;
  for (const [table, column] of [["outbox", "due_at"], ["barrier", "deadline_at"]] as const) {
    yield* execute(`UPDATE ${qualified(dialect, table)} SET ${column} = ${column} - ${amount} WHERE ${column} > ${NOW[dialect]}`);
  }
}
