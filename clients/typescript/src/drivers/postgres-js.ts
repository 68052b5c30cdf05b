import { type AsyncDriver, guarded, nativeSql, type Row, type Value } from "./driver.js";

export interface PostgresJs {
  unsafe(sql: string, values: Value[]): Promise<Row[]>;
  begin?<T>(work: (tx: object) => Promise<T>): Promise<T>;
  /** Only a transaction has this. A reserved connection has neither. */
  savepoint?: unknown;
  options?: { max?: number };
}

export function postgresJs(sql: PostgresJs): AsyncDriver {
  const execute: AsyncDriver["execute"] = async (statement) => ({
    rows: await sql.unsafe(nativeSql("postgres", statement), statement.values),
  });
  return {
    sync: false,
    dialect: "postgres",
    inTransaction: () => (sql.savepoint ? true : sql.begin ? false : undefined),
    execute: (statement) => (statement.needsTransaction ? guarded(execute, statement) : execute(statement)),
    poolSize: sql.options?.max,
    transaction: sql.savepoint ? undefined : sql.begin && ((work) => sql.begin!(work)),
  };
}
