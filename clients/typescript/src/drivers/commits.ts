// Makes the statements with which a handler begins, commits and rolls back act on a savepoint.

import type { Dialect } from "./driver.js";

const CONTROL = /^\s*(begin|start|commit|end|rollback|abort)(\s+(work|transaction|immediate|deferred|exclusive))*[\s;]*$/i;
const SAVEPOINT = "SAVEPOINT sendoff_commit";

/** Run `release` first, and ignore its error: a statement may have ended the transaction, which the guard deals with. */
export interface Replacement {
  release?: string | undefined;
  sql: string;
}

/** Returns a function that gives what to run instead of a statement, or undefined to run it as it is. */
export function deferCommits(dialect: Dialect, savepoint = { isSet: false, hasChainedRollback: false }): (sql: unknown) => Replacement | undefined {
  return (sql) => {
    const verb = typeof sql === "string" && CONTROL.exec(sql)?.[1];
    if (!verb) return undefined;
    if (/rollback|abort/i.test(verb)) {
      if (savepoint.isSet) return { sql: `ROLLBACK TO ${SAVEPOINT}` };
      // The delivery will fail. The new transaction keeps later writes from committing alone.
      savepoint.hasChainedRollback = true;
      return { sql: dialect === "sqlite" ? "ROLLBACK; BEGIN" : "ROLLBACK AND CHAIN" };
    }
    const release = savepoint.isSet ? `RELEASE ${SAVEPOINT}` : undefined;
    savepoint.isSet = true;
    // pg warns of queued queries.
    if (release && dialect === "postgres") return { sql: `${release}; ${SAVEPOINT}` };
    return { release, sql: SAVEPOINT };
  };
}

/** Makes a method do nothing while `work` runs. */
export function without<K extends string, T>(owner: Record<K, unknown>, name: K, work: () => Promise<T>): Promise<T> {
  const method = owner[name];
  owner[name] = async (): Promise<void> => {};
  return work().finally(() => (owner[name] = method));
}
