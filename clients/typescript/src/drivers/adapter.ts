// The public way to support another database library.

import { invalid } from "../errors.js";
import { type AsyncDriver, type Dialect, guarded, type Isolation, nativeSql, type Result, type Statement, type Transact } from "./driver.js";
import { fence } from "./fence.js";

/**
 * Stands for a pool if it has `transaction`, and otherwise for one transaction.
 *
 * For a library that Sendoff does not support, pass an adapter wherever a connection is expected. On MySQL and SQLite,
 * give it `inTransaction()`, or a write outside a transaction is not detected. Its transactions must refuse queries
 * after their end.
 */
export interface Adapter<Tx extends object = object> {
  dialect: Dialect;
  /** Runs `sql` with `values`. Placeholders are `$1`, `$2` on PostgreSQL and `?` elsewhere. */
  execute(statement: Statement): Promise<Result>;
  /**
   * Begins, calls `work` with a connection or adapter for the transaction, and commits, or rolls back if it throws.
   * On MySQL, it must apply `isolation` if a subscriber has that option.
   */
  transaction?: (<T>(work: (tx: Tx) => Promise<T>, isolation?: Isolation) => Promise<T>) | undefined;
  /** The most connections that the pool opens. */
  poolSize?: number | undefined;
  /** Whether the transaction is still open. If that is unknown, PostgreSQL is asked, and elsewhere it is assumed. */
  inTransaction?(): boolean | undefined;
}

/** The library's own adapters take part in supervision. */
export type OwnAdapter = Omit<Adapter, "transaction"> & Pick<AsyncDriver, "transaction" | "borrow">;

/** Nothing is known of an application's handles, so a handler that can be abandoned gets a fenced one. */
export function custom(adapter: Adapter): AsyncDriver {
  const isMysql = adapter.dialect === "mysql";
  const transaction: Transact = (work, supervision) => {
    async function fenced(tx: object): ReturnType<typeof work> {
      let isOpen = true;
      return work(supervision?.limitMs ? fence(tx, () => isOpen) : tx).finally(() => (isOpen = false));
    }
    return isMysql && supervision?.isolation ? adapter.transaction!(fenced, supervision.isolation) : adapter.transaction!(fenced);
  };
  const ignoresIsolation = isMysql && adapter.transaction?.length === 1;
  return { ...adapted(adapter as OwnAdapter), ignoresIsolation, borrow: undefined, transaction: adapter.transaction && transaction };
}

export function adapted(adapter: OwnAdapter): AsyncDriver {
  const { dialect, poolSize } = adapter;
  if (!["postgres", "mysql", "sqlite"].includes(dialect)) throw invalid("the database must be postgres, mysql or sqlite");
  const inTransaction = (): boolean | undefined => (adapter.transaction ? false : adapter.inTransaction?.());
  const execute: AsyncDriver["execute"] = async (statement) =>
    adapter.execute({ ...statement, sql: nativeSql(dialect, statement) });
  return {
    sync: false,
    dialect,
    poolSize,
    inTransaction,
    execute: (statement) =>
      statement.needsTransaction && dialect === "postgres" && !inTransaction() ? guarded(execute, statement) : execute(statement),
    transaction: adapter.transaction,
    borrow: adapter.borrow,
  };
}
