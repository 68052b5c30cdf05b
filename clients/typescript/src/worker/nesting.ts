// Gives a drain's handlers transactions on a test's own connection.

import type { Connection } from "../connection.js";
import { without } from "../drivers/commits.js";
import { type Dialect, type Driver, setIsolation, type Supervision, type Transact } from "../drivers/driver.js";
import { lend } from "../drivers/pooled.js";
import { lendRunner, runnerOf, transact } from "../drivers/typeorm.js";

/** Makes transactions on a single connection, as savepoints if it is in the test's own. */
export function withTransactions(connection: Connection, driver: Driver, isNested: boolean): Driver {
  if (driver.sync) return { ...driver, inTransaction: () => false };

  // TypeORM would not notice a BEGIN statement.
  const runner = runnerOf(connection);
  if (runner && !isNested) {
    const transaction: Transact = (work, supervision) => transact(runner, () => lendRunner(runner, work), supervision);
    return { ...driver, transaction };
  }

  const savepoint = "SAVEPOINT sendoff_drain";
  const [begin, commit, rollback] = isNested ? [savepoint, `RELEASE ${savepoint}`, `ROLLBACK TO ${savepoint}`] : ["BEGIN", "COMMIT", "ROLLBACK"];
  const control = async (sql: string): Promise<unknown> =>
    driver.alwaysPrepares && driver.dialect === "mysql" ? undefined : driver.execute({ sql, values: [], returnsRows: false });
  return {
    ...driver,
    async transaction<T>(work: (tx: object) => Promise<T>, supervision?: Supervision): Promise<T> {
      if (driver.dialect === "mysql" && supervision?.isolation) await control(setIsolation(supervision.isolation));
      await control(begin);
      try {
        const result = await deferringCommits(driver.dialect, connection, work, supervision);
        await control(commit);
        return result;
      } catch (error) {
        await control(rollback).catch(() => {});
        throw error;
      }
    },
  };
}

/** Returns what a handler without a transaction gets in place of the pool. */
export function asPool(connection: Connection): Connection {
  // Sequelize's transactions run no queries.
  if ("afterCommit" in connection) return Reflect.get(connection, "sequelize");

  // An EntityManager has a DataSource's ways to query, except for the property `manager`.
  const manager = runnerOf(connection)?.manager;
  return manager ? Object.create(manager, { manager: { value: manager } }) : connection;
}

/** As in a worker, a handler's commit does not end a transaction of TypeORM, Knex, Sequelize, pg or mysql2. */
function deferringCommits<T>(dialect: Dialect, connection: object, work: (tx: object) => Promise<T>, supervision?: Supervision): Promise<T> {
  const runner = runnerOf(connection);
  if (runner) return lendRunner(runner, work);

  const isOrm = "isCompleted" in connection || "afterCommit" in connection;
  if (isOrm && "commit" in connection) return without(connection, "commit", () => work(connection));
  const isPlain = "escapeLiteral" in connection || ("beginTransaction" in connection && !("promise" in connection));
  return work(isPlain ? lend(dialect, connection as never, supervision) : connection);
}
