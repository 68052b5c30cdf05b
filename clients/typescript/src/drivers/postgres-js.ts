import { type AsyncDriver, nativeSql, type Row, type Value } from "./driver.js";

export interface PostgresJs {
  unsafe(sql: string, values: Value[]): Promise<Row[]>;
  /** Only the pool has this. */
  begin?<T>(work: (tx: object) => Promise<T>): Promise<T>;
  /** Only a transaction has this. A reserved connection has neither. */
  savepoint?: unknown;
}

export function postgresJs(sql: PostgresJs): AsyncDriver {
  return {
    sync: false,
    dialect: "postgres",
    inTransaction: () => (sql.begin ? false : sql.savepoint ? true : undefined),
    execute: async (statement) => ({ rows: await sql.unsafe(nativeSql("postgres", statement), statement.values) }),
    transaction: sql.begin?.bind(sql),
  };
}
