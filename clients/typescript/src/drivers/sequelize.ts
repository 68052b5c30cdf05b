// Statements run on the underlying connection, because Sequelize's errors and logs quote their parameters.

import { invalid, transactionEnded } from "../errors.js";
import type { OwnAdapter } from "./adapter.js";
import { without } from "./commits.js";
import type { Dialect, Driver, Supervision } from "./driver.js";
import { surviveLostLogins } from "./pg.js";
import { sessionOf } from "./session.js";

export interface Sequelize {
  getDialect(): string;
  connectionManager: {
    /** The driver's module. */
    lib?: object;
    config: { pool?: { max?: number } };
    getConnection(options: { type: "write" }): Promise<unknown>;
    releaseConnection(connection: unknown): unknown;
  };
  Sequelize: { Transaction: new (db: Sequelize, options?: object) => SequelizeTransaction; _clsRun<T>(work: () => T): T };
}

export interface SequelizeTransaction {
  sequelize: Sequelize;
  connection: unknown;
  finished?: string;
  parent?: SequelizeTransaction;
  savepoints: SequelizeTransaction[];
  _afterCommitHooks: ((tx: object) => unknown)[];
  prepareEnvironment(): Promise<void>;
  begin(): Promise<void>;
  commit(): Promise<void>;
  rollback(): Promise<void>;
  /** Releases the connection. */
  cleanup(): void;
}

function dialectOf(db: Sequelize): Dialect {
  const dialect = db.getDialect();
  if (dialect === "postgres" || dialect === "mysql") return dialect;
  throw invalid("Sequelize's dialect must be postgres or mysql, which also serves MariaDB; for another, write an adapter");
}

export function sequelize(db: Sequelize, driverFor: (connection: unknown) => Driver): OwnAdapter {
  const pool = db.connectionManager;
  if (dialectOf(db) === "postgres") surviveLostLogins(pool);
  return {
    dialect: dialectOf(db),
    async execute(statement) {
      const connection = await pool.getConnection({ type: "write" });
      try {
        return await driverFor(connection).execute(statement);
      } finally {
        pool.releaseConnection(connection);
      }
    },
    transaction: (work, supervision) => transact(db, work, supervision),
    poolSize: pool.config.pool?.max,
  };
}

/** Like `db.transaction`, which shows neither its connection before the BEGIN nor whether the COMMIT or a hook failed. */
async function transact<T>(db: Sequelize, work: (tx: object) => Promise<T>, supervision?: Supervision): Promise<T> {
  let isWorking = false;
  const tx = new (class extends db.Sequelize.Transaction {
    override begin(): Promise<void> {
      supervision?.hold(sessionOf(this.connection));
      return super.begin();
    }
    /** Sequelize also calls this at a deadlock. A real rollback would clear the CLS context, and later queries would use the pool. */
    override async rollback(): Promise<void> {
      if (!isWorking) return super.rollback();
      this.finished = "rollback";
    }

    override cleanup(): void {
      supervision?.hold(undefined);
      super.cleanup();
    }
  })(db, supervision?.isolation && { isolationLevel: supervision.isolation.toUpperCase() });
  try {
    return await db.Sequelize["_clsRun"](async () => {
      await tx.prepareEnvironment();
      isWorking = true;
      const result = await without(tx, "commit", () => work(tx)).finally(() => finishSavepoints(tx));
      isWorking = false;
      const hooks = tx["_afterCommitHooks"].splice(0);
      await tx.commit();
      if (supervision) supervision.hasCommitted = true;
      await runAll(hooks, tx);
      return result;
    });
  } catch (error) {
    if (isWorking) delete tx.finished;
    isWorking = false;
    // Outside the CLS context, so that a late query still finds the transaction there, and is refused.
    await tx.rollback().catch(() => {});
    throw error;
  }
}

/** A failure must not drop the later hooks, which may belong to other messages. */
async function runAll(hooks: SequelizeTransaction["_afterCommitHooks"], tx: object): Promise<void> {
  const errors: unknown[] = [];
  for (const hook of hooks) await (async () => hook.call(tx, tx))().catch((error: unknown) => errors.push(error));
  if (errors.length > 0) throw new AggregateError(errors);
}

/** Sequelize runs a savepoint's queries even after its parent has ended. */
function finishSavepoints({ savepoints }: SequelizeTransaction): void {
  for (const savepoint of savepoints) {
    savepoint.finished ??= "rollback";
    finishSavepoints(savepoint);
  }
}

function isOpen({ finished, parent }: SequelizeTransaction): boolean {
  return !finished && (!parent || isOpen(parent));
}

export function sequelizeTransaction(tx: SequelizeTransaction, driverFor: (connection: unknown) => Driver): OwnAdapter {
  return {
    dialect: dialectOf(tx.sequelize),
    async execute(statement) {
      if (!isOpen(tx)) throw transactionEnded();
      return driverFor(tx.connection).execute(statement);
    },
    inTransaction: () => isOpen(tx),
  };
}
