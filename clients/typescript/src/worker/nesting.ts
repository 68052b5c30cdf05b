// Gives a drain's handlers transactions on a test's own connection.

import type { Connection } from "../connection.js";
import { without } from "../drivers/commits.js";
import { type Dialect, type Driver, setIsolation, type Supervision } from "../drivers/driver.js";
import { lend } from "../drivers/pooled.js";

/** Makes transactions on a single connection, as savepoints if it is in the test's own. */
export function withTransactions(connection: Connection, driver: Driver, isNested: boolean): Driver {
  if (driver.sync) return { ...driver, inTransaction: () => false };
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
        const result = await deferringCommits(driver.dialect, connection, work);
        await control(commit);
        return result;
      } catch (error) {
        await control(rollback).catch(() => {});
        throw error;
      }
    },
  };
}

/** As in a worker, a handler's commit does not end a transaction of Knex, Sequelize, pg or mysql2. */
function deferringCommits<T>(dialect: Dialect, connection: object, work: (tx: object) => Promise<T>): Promise<T> {
  const isOrm = "isCompleted" in connection || "afterCommit" in connection;
  if (isOrm && "commit" in connection) return without(connection, "commit", () => work(connection));
  const isPlain = "escapeLiteral" in connection || ("beginTransaction" in connection && !("promise" in connection));
  return work(isPlain ? lend(dialect, connection as never) : connection);
}
