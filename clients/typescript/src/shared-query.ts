// Binds the statements for MySQL and SQLite that all clients share, and reads their rows.

import type { Dialect, Row, Value } from "./drivers/driver.js";
import { bindText, readText } from "./operation.js";
import { QUERIES, type QueryName } from "./queries.js";

export type FileDialect = Exclude<Dialect, "postgres">;
export type Parameter = string | number | bigint | boolean | null;

/** Returns the statement with a `?` for each `:name`, and the values in that order. */
export function sharedQuery(dialect: FileDialect, name: QueryName, parameters: Record<string, Parameter>): [sql: string, values: Value[]] {
  const values: Value[] = [];
  const sql = QUERIES[name][dialect].replace(/:([a-z_]+)/g, (_, parameter: string) => {
    values.push(bindParameter(dialect, parameters[parameter] as Parameter));
    return "?";
  });
  return [sql, values];
}

/** A number is never bound as bytes, because some drivers write those in hex, which MySQL casts to another number. */
export function bindParameter(dialect: Dialect, value: Parameter): Value {
  if (value === null || typeof value === "string") return bindText(dialect, value);
  return String(typeof value === "boolean" ? Number(value) : value);
}

/** Reads a column as text, whichever type the driver has chosen. An ORM may have renamed it to camel case. */
export function readColumn(row: Row, name: string): string | null {
  const column = row[name] ?? row[name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase())] ?? null;
  return column === null || ArrayBuffer.isView(column) ? readText(column) : String(column);
}
