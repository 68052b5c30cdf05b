// Statements run on the underlying connection, because Sequelize's errors and logs quote their parameters.

import { invalid, transactionEnded } from "../errors.js";
import type { Adapter } from "./adapter.js";
import type { Dialect, Driver } from "./driver.js";

export interface Sequelize {
  getDialect(): string;
  connectionManager: {
    config: { pool?: { max?: number } };
    getConnection(options: { type: "write" }): Promise<unknown>;
    releaseConnection(connection: unknown): unknown;
  };
  transaction<T>(work: (tx: object) => Promise<T>): Promise<T>;
}

export interface SequelizeTransaction {
  sequelize: Sequelize;
  connection: unknown;
  finished?: string;
  parent?: SequelizeTransaction;
}

function dialectOf(db: Sequelize): Dialect {
  const dialect = db.getDialect();
  if (dialect === "postgres" || dialect === "mysql") return dialect;
  throw invalid("Sequelize's dialect must be postgres or mysql, which also serves MariaDB; for another, write an adapter");
}

export function sequelize(db: Sequelize, driverFor: (connection: unknown) => Driver): Adapter {
  const pool = db.connectionManager;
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
    transaction: (work) => db.transaction(work),
    poolSize: pool.config.pool?.max,
  };
}

function isOpen({ finished, parent }: SequelizeTransaction): boolean {
  return !finished && (!parent || isOpen(parent));
}

export function sequelizeTransaction(tx: SequelizeTransaction, driverFor: (connection: unknown) => Driver): Adapter {
  return {
    dialect: dialectOf(tx.sequelize),
    async execute(statement) {
      if (!isOpen(tx)) throw transactionEnded();
      return driverFor(tx.connection).execute(statement);
    },
    inTransaction: () => isOpen(tx),
  };
}
