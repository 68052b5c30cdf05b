import { setImmediate } from "node:timers/promises";
import { type AsyncDriver, type Dialect, nativeSql, type Row, type Supervision, type Transact, type Value } from "./driver.js";
import { type PrismaPg, protectPrismaPool } from "./pg.js";

type Limits = Record<"maxWait" | "timeout", number>;

export interface Prisma {
  _engineConfig?: { transactionOptions?: Limits; adapter?: PrismaPg };
  _activeProvider: string;
  /** A transaction does not have this. */
  $connect?: unknown;
  $queryRawUnsafe(sql: string, ...values: Value[]): Promise<Row[]>;
  $executeRawUnsafe(sql: string, ...values: Value[]): Promise<number>;
  $transaction<T>(work: (tx: object) => Promise<T>, options: Limits): Promise<T>;
}

const DIALECTS: Record<string, Dialect> = { postgresql: "postgres", mysql: "mysql", sqlite: "sqlite" };
const LEVELS = { "read uncommitted": "ReadUncommitted", "read committed": "ReadCommitted", "repeatable read": "RepeatableRead", serializable: "Serializable" };
const DEFAULTS: Limits = { maxWait: 2000, timeout: 5000 };
const LIMIT_MS = 1_800_000;

export function prisma(db: Prisma): AsyncDriver | undefined {
  const dialect = DIALECTS[db["_activeProvider"]];
  if (!dialect) return undefined;
  const factory = db["_engineConfig"]?.adapter;
  if (dialect === "postgres" && factory) protectPrismaPool(factory);
  const inTransaction = db.$connect === undefined;
  const transaction: Transact = (work, supervision) => db.$transaction(work, { ...limits(db, supervision?.limitMs), ...isolationOption(supervision) });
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
    transaction: inTransaction ? undefined : transaction,
  };
}

export function isolationOption(supervision: Supervision | undefined): { isolationLevel: string } | undefined {
  return supervision?.isolation && { isolationLevel: LEVELS[supervision.isolation] };
}

/** Prisma's defaults would fail a slow handler every time. Without a deadline, limits that the application chose apply. */
function limits(db: Prisma, limitMs: number | undefined): Limits {
  const chosen = db["_engineConfig"]?.transactionOptions ?? DEFAULTS;
  const limit = (name: keyof Limits): number => limitMs ?? (chosen[name] === DEFAULTS[name] ? LIMIT_MS : chosen[name]);
  return { maxWait: limit("maxWait"), timeout: limit("timeout") };
}
