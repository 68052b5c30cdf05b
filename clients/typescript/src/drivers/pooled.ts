// Transactions on the pools of pg and mysql2, which have no function that runs one.

import { transactionEnded } from "../errors.js";
import { deferCommits } from "./commits.js";
import { type Dialect, ended, type Result, type Row, setIsolation, type Supervision } from "./driver.js";
import { fence } from "./fence.js";
import { sessionOf } from "./session.js";

interface Pooled {
  query(...values: unknown[]): Promise<unknown>;
}

const QUERY_METHODS: unknown[] = ["query", "execute", "prepare", "beginTransaction", "commit", "rollback"];
const RELEASE_METHODS: unknown[] = ["release", "end", Symbol.asyncDispose];
const STATEMENTS = new Map<unknown, string>([["beginTransaction", "BEGIN"], ["commit", "COMMIT"], ["rollback", "ROLLBACK"]]);

/** Runs `work` in a transaction on a pooled connection, and releases the connection. */
export async function pooledTransaction<T>(
  dialect: Dialect,
  connection: Pooled,
  work: (tx: object, opened?: Row) => Promise<T>,
  release: (broken: boolean) => void,
  supervision?: Supervision,
): Promise<T> {
  const tx = lend(dialect, connection, supervision);
  const opening = dialect === "postgres" && supervision?.opening;
  if (opening) supervision.closesAtCommit = true;
  let isBroken = false;
  try {
    supervision?.hold(sessionOf(connection));
    if (dialect === "mysql" && supervision?.isolation) await connection.query(setIsolation(supervision.isolation));
    const begun = await connection.query(opening ? `BEGIN; ${opening}` : "BEGIN").catch(async (error: unknown) => {
      await supervision?.discardIfReadOnly(error, tx);
      throw error;
    });
    const opened = opening ? ([begun as Result | Result[]].flat().at(-1)?.rows[0] ?? {}) : undefined;
    const result = await work(tx, opened).finally(() => ended.add(tx));
    await connection.query(opening ? `${supervision.closing}; COMMIT` : "COMMIT");
    return result;
  } catch (error) {
    await connection.query("ROLLBACK").catch(() => (isBroken = true));
    throw error;
  } finally {
    release(isBroken);
  }
}

/** Returns a handle that cannot commit or release the connection, and refuses queries once it is in `ended`. */
export function lend(dialect: Dialect, connection: Pooled, supervision?: Supervision): object {
  const replace = deferCommits(dialect, supervision?.savepoint);
  const tx: object = new Proxy(connection, {
    get(target, name) {
      const value: unknown = Reflect.get(target, name);
      if (typeof value !== "function" || name === "constructor") return value;
      if (RELEASE_METHODS.includes(name)) return async () => {};
      if (!QUERY_METHODS.includes(name)) return value.bind(target);
      return (...values: unknown[]): unknown => {
        const callbacks = values.filter((one) => typeof one === "function");
        if (ended.has(tx)) {
          return callbacks[0] ? process.nextTick(callbacks[0], transactionEnded()) : Promise.reject(transactionEnded());
        }
        if (name === "prepare") return value.apply(target, values).then((statement: object) => fence(statement, () => !ended.has(tx)));
        const replacement = replace(STATEMENTS.get(name) ?? textOf(values[0]));
        if (!replacement) return Reflect.apply(value, target, values);
        if (replacement.release) target.query(replacement.release).catch(() => {});
        return target.query(replacement.sql, ...callbacks);
      };
    },
  });
  return tx;
}

/** A query object that has a callback or emits events is left as it is. */
function textOf(query: unknown): unknown {
  const { text, sql, submit, callback } = Object(query) as Record<string, unknown>;
  return submit || callback ? undefined : (text ?? sql ?? query);
}
