import type { OwnAdapter } from "./adapter.js";
import { type Dialect, type Row, setIsolation, type Transact, type Value } from "./driver.js";

export interface BunSql {
  options: { adapter: Dialect | "mariadb"; max?: number };
  unsafe(sql: string, values: Value[]): Promise<Row[] & { affectedRows?: number }>;
  begin<T>(work: (tx: object) => Promise<T>): Promise<T>;
  reserve(): Promise<BunSql & { release(): void }>;
  /** Only a transaction has this. It refuses queries once it has ended. */
  savepoint?: unknown;
}

export function bunSql(db: BunSql): OwnAdapter {
  const { adapter, max } = db.options;
  const transaction: Transact = async (work, supervision) => {
    if (!supervision?.isolation || adapter === "postgres") return db.begin(work);
    const connection = await db.reserve();
    try {
      await connection.unsafe(setIsolation(supervision.isolation), []);
      return await connection.begin(work);
    } finally {
      connection.release();
    }
  };
  return {
    dialect: adapter === "mariadb" ? "mysql" : adapter,
    async execute({ sql, values }) {
      const rows = await db.unsafe(sql, values);
      return { rows, affectedRows: rows.affectedRows };
    },
    transaction: db.savepoint ? undefined : transaction,
    poolSize: adapter === "sqlite" ? 1 : max,
    inTransaction: () => true,
  };
}
