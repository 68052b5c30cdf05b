import { setImmediate } from "node:timers/promises";
import { transactionEnded } from "../errors.js";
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
  $extends(extension: object): Prisma;
  $transaction<T>(work: (tx: object) => Promise<T>, options: Limits): Promise<T>;
}

const DIALECTS: Record<string, Dialect> = { postgresql: "postgres", mysql: "mysql", sqlite: "sqlite" };
const LEVELS = { "read uncommitted": "ReadUncommitted", "read committed": "ReadCommitted", "repeatable read": "RepeatableRead", serializable: "Serializable" };
const DEFAULTS: Limits = { maxWait: 2000, timeout: 5000 };
const LIMIT_MS = 1_800_000;
/** A deadlock, which Prisma also calls a write conflict, and a conflict under MariaDB's snapshot isolation. */
const ROLLBACK_ERROR = /Deadlock found|write ?conflict|Record has changed/i;

export function prisma(db: Prisma): AsyncDriver | undefined {
  const dialect = DIALECTS[db["_activeProvider"]];
  if (!dialect) return undefined;
  const factory = db["_engineConfig"]?.adapter;
  if (dialect === "postgres" && factory) protectPrismaPool(factory);
  const inTransaction = db.$connect === undefined;
  const transaction: Transact = (work, supervision) => {
    const client = dialect === "mysql" && supervision ? untilRollback(db) : db;
    return client.$transaction(work, { ...limits(db, supervision?.limitMs), ...isolationOption(supervision) });
  };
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

/**
 * Returns a client for one transaction, which refuses operations once MySQL has rolled that back.
 * If another operation was already running, it may commit alone. Then nothing is refused, so that the guard finds its marker gone.
 */
function untilRollback(db: Prisma): Prisma {
  let runningCount = 0;
  let hasEnded = false;

  async function $allOperations({ args, query }: { args: unknown; query(args: unknown): Promise<unknown> }): Promise<unknown> {
    if (hasEnded) throw transactionEnded();

    runningCount++;
    try {
      return await query(args);
    } catch (error) {
      if (runningCount === 1 && ROLLBACK_ERROR.test(String(error))) hasEnded = true;
      throw error;
    } finally {
      runningCount--;
    }
  }
  return db.$extends({ query: { $allOperations } });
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
