import { transactionEnded } from "../errors.js";
import { type AsyncDriver, type Dialect, ended, type Isolation, nativeSql, type Row, type Transact } from "./driver.js";
import { pgWireOf } from "./kysely-pg.js";
import { sessionOf } from "./session.js";

export interface Kysely {
  isTransaction: boolean;
  withoutPlugins(): Kysely;
  selectFrom(table: string): { limit(count: number): { compile(): { sql: string } } };
  executeQuery(query: object): Promise<{ rows: Row[]; numAffectedRows?: bigint }>;
  withPlugin(plugin: object): Kysely;
  getExecutor(): { provideConnection<T>(work: (connection: object) => Promise<T>): Promise<T> };
  connection(): Builder;
  transaction(): Builder & { setIsolationLevel(level: Isolation): Builder };
}

interface Builder {
  execute<T>(work: (tx: Kysely) => Promise<T>): Promise<T>;
}

export function kysely(db: Kysely): AsyncDriver | undefined {
  // Plugins would rename or parse the result's columns.
  const plain = db.withoutPlugins();
  const dialect = dialectOf(plain);
  if (!dialect) return undefined;
  const transaction: Transact = (work, supervision) =>
    db.connection().execute(async (single) => {
      if (dialect === "postgres") supervision?.hold(sessionOf(await single.getExecutor().provideConnection(pgWireOf)));
      const builder = single.transaction();
      return (supervision?.isolation ? builder.setIsolationLevel(supervision.isolation) : builder).execute((tx) => untilEnded(tx, work));
    });
  return {
    sync: false,
    dialect,
    inTransaction: () => db.isTransaction && !ended.has(db),
    poolSize: dialect === "sqlite" ? 1 : undefined,
    async execute(statement) {
      if (ended.has(db)) throw transactionEnded();
      // This protects the pool of a worker that has not yet had a message.
      if (dialect === "postgres" && !db.isTransaction) await db.getExecutor().provideConnection(pgWireOf);
      const sql = nativeSql(dialect, statement);
      const { rows, numAffectedRows } = await plain.executeQuery({
        sql,
        parameters: statement.values,
        query: { kind: "RawNode", sqlFragments: [sql], parameters: [] },
        queryId: { queryId: "sendoff" },
      });
      return { rows, affectedRows: Number(numAffectedRows) };
    },
    transaction: db.isTransaction ? undefined : transaction,
  };
}

/** Older versions run a transaction's queries even after its end. Every builder inherits a plugin. */
function untilEnded<T>(tx: Kysely, work: (tx: object) => Promise<T>): Promise<T> {
  const handle = tx.withPlugin({
    transformQuery({ node }: Row): unknown {
      if (ended.has(handle)) throw transactionEnded();
      return node;
    },
    transformResult: async ({ result }: Row) => result,
  });
  return work(handle).finally(() => ended.add(handle));
}

/** Kysely does not name its dialect, and minifiers rename its classes, so look at the SQL that it writes. */
function dialectOf(db: Kysely): Dialect | undefined {
  const { sql } = db.selectFrom("t").limit(1).compile();
  if (sql.includes("$1")) return "postgres";
  if (sql.includes("`")) return "mysql";
  return sql.includes("?") ? "sqlite" : undefined;
}
