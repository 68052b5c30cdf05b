import { setImmediate } from "node:timers/promises";
import { type AsyncDriver, type Dialect, nativeSql, type Row, type Value } from "./driver.js";

export interface Prisma {
  _activeProvider: string;
  /** A transaction does not have this. */
  $connect?: unknown;
  $queryRawUnsafe(sql: string, ...values: Value[]): Promise<Row[]>;
  $executeRawUnsafe(sql: string, ...values: Value[]): Promise<number>;
  $transaction<T>(work: (tx: object) => Promise<T>): Promise<T>;
}

const DIALECTS: Record<string, Dialect> = { postgresql: "postgres", mysql: "mysql", sqlite: "sqlite" };

export function prisma(db: Prisma): AsyncDriver | undefined {
  const dialect = DIALECTS[db["_activeProvider"]];
  if (!dialect) return undefined;
  const inTransaction = db.$connect === undefined;
  return {
    sync: false,
    dialect,
    inTransaction: () => inTransaction,
    alwaysPrepares: true,
    async execute(statement) {
      const sql = nativeSql(dialect, statement);
      // Prisma batches the statements of one tick. If one fails, it skips the rest and reports them as successful.
      await setImmediate();
      if (statement.returnsRows) return { rows: await db.$queryRawUnsafe(sql, ...statement.values) };
      return { rows: [], affectedRows: await db.$executeRawUnsafe(sql, ...statement.values) };
    },
    transaction: inTransaction ? undefined : (work) => db.$transaction(work),
  };
}
