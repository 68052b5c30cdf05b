import type { Adapter } from "./adapter.js";
import type { Dialect, Row, Value } from "./driver.js";

export interface BunSql {
  options: { adapter: Dialect | "mariadb"; max?: number };
  unsafe(sql: string, values: Value[]): Promise<Row[] & { affectedRows?: number }>;
  begin<T>(work: (tx: object) => Promise<T>): Promise<T>;
  /** Only a transaction has this. It refuses queries once it has ended. */
  savepoint?: unknown;
}

export function bunSql(db: BunSql): Adapter {
  const { adapter, max } = db.options;
  return {
    dialect: adapter === "mariadb" ? "mysql" : adapter,
    async execute({ sql, values }) {
      const rows = await db.unsafe(sql, values);
      return { rows, affectedRows: rows.affectedRows };
    },
    transaction: db.savepoint ? undefined : (work) => db.begin(work),
    poolSize: adapter === "sqlite" ? 1 : max,
    inTransaction: () => true,
  };
}
