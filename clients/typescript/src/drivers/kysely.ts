import { type AsyncDriver, type Dialect, nativeSql, type Row } from "./driver.js";

export interface Kysely {
  isTransaction: boolean;
  withoutPlugins(): Kysely;
  selectFrom(table: string): { limit(count: number): { compile(): { sql: string } } };
  executeQuery(query: object): Promise<{ rows: Row[]; numAffectedRows?: bigint }>;
  transaction(): { execute<T>(work: (tx: object) => Promise<T>): Promise<T> };
}

export function kysely(db: Kysely): AsyncDriver | undefined {
  // Plugins would rename or parse the result's columns.
  const plain = db.withoutPlugins();
  const dialect = dialectOf(plain);
  if (!dialect) return undefined;
  return {
    sync: false,
    dialect,
    inTransaction: () => db.isTransaction,
    poolSize: dialect === "sqlite" ? 1 : undefined,
    async execute(statement) {
      const sql = nativeSql(dialect, statement);
      const { rows, numAffectedRows } = await plain.executeQuery({
        sql,
        parameters: statement.values,
        query: { kind: "RawNode", sqlFragments: [sql], parameters: [] },
        queryId: { queryId: "sendoff" },
      });
      return { rows, affectedRows: Number(numAffectedRows) };
    },
    transaction: db.isTransaction ? undefined : (work) => db.transaction().execute(work),
  };
}

/** Kysely does not name its dialect, and minifiers rename its classes, so look at the SQL that it writes. */
function dialectOf(db: Kysely): Dialect | undefined {
  const { sql } = db.selectFrom("t").limit(1).compile();
  if (sql.includes("$1")) return "postgres";
  if (sql.includes("`")) return "mysql";
  return sql.includes("?") ? "sqlite" : undefined;
}
