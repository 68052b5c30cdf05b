import { setTimeout } from "node:timers/promises";
import { transactionEnded } from "../errors.js";
import { type AsyncDriver, guarded, nativeSql, type Row, type Supervision, type Value } from "./driver.js";
import { COMMIT_REFUSED } from "./session.js";

/** It runs when it is first awaited, by calling `handler`. */
interface Query extends Promise<Row[]> {
  handler(query: Query): void;
  reject(error: Error): void;
  /** Since version 4. */
  connection?: { closed: unknown; destroy(): void };
}

export interface PostgresJs {
  unsafe(sql: string, values: Value[], options?: { onexecute(connection: { reserved: unknown }): unknown }): Query;
  begin?<T>(work: (tx: PostgresJs) => Promise<T>): Promise<T>;
  /** Only a transaction has this. A reserved connection has neither. */
  savepoint?: unknown;
  options?: { max?: number };
}

export function postgresJs(sql: PostgresJs): AsyncDriver {
  const execute: AsyncDriver["execute"] = async (statement) => ({
    rows: await sql.unsafe(nativeSql("postgres", statement), statement.values),
  });
  return {
    sync: false,
    dialect: "postgres",
    inTransaction: () => (sql.savepoint ? true : sql.begin ? false : undefined),
    execute: (statement) => (statement.needsTransaction ? guarded(execute, statement) : execute(statement)),
    poolSize: sql.options?.max,
    transaction: sql.savepoint ? undefined : sql.begin && ((work, supervision) => transact(sql, work, supervision)),
  };
}

function transact<T>(sql: PostgresJs, work: (tx: object, opened?: Row) => Promise<T>, supervision?: Supervision): Promise<T> {
  if (!supervision) return sql.begin!(work);
  let [isWorking, isVersion3] = [true, false];
  let isHeld = (): boolean => true;
  /** Version 3 takes its connection back as soon as that is lost or outside a transaction. */
  function onexecute(connection: { reserved: unknown }): true {
    const { reserved } = connection;
    isHeld = () => connection.reserved === reserved;
    return true;
  }
  /** Version 3 reports a refused commit before it learns that the transaction has ended, and would send a write in between. */
  function onError(error: Error): void {
    if (String(Object(error).message).includes(COMMIT_REFUSED)) isWorking = false;
  }
  const run = async (tx: PostgresJs): Promise<T> => {
    const query = tx.unsafe(supervision.opening, [], { onexecute });
    isVersion3 = !("connection" in query);
    if (!isVersion3) supervision.hold({ end: () => query.connection?.destroy(), watch: () => () => Boolean(query.connection?.closed) });
    const results = await query.catch(async (error: unknown) => {
      await supervision.discardIfReadOnly(error, tx);
      throw error;
    });
    const opened = results.flat().at(-1) ?? {};
    return work(isVersion3 ? confined(tx, () => isWorking && isHeld(), onError) : tx, opened).finally(() => (isWorking = false));
  };
  return new Promise((resolve, reject) => {
    sql.begin!((tx) => {
      const done = run(tx).catch(async (error: unknown) => {
        // A socket closes just after its error, and a ROLLBACK in between would leave the connection stuck.
        if (isVersion3) await setTimeout();
        if (!isHeld()) reject(error);
        throw error;
      });
      return settleIf(() => isHeld(), done);
    }).then(resolve, reject);
  });
}

/** Version 3 would send its ROLLBACK to the connection's next user, or end the process if the connection is closed. */
function settleIf<T>(isHeld: () => boolean, promise: Promise<T>): Promise<T> {
  return promise.finally(() => isHeld() || new Promise(() => {}));
}

/** Version 3 does the same with the late queries of a transaction and of its savepoints. */
function confined(tx: PostgresJs, isOpen: () => boolean, onError: (error: Error) => void): PostgresJs {
  const calls: ProxyHandler<object> = {
    apply(method, _, values) {
      const query = Reflect.apply(method as () => Query, tx, values) as Query;
      const { handler, reject } = query;
      if (!handler) return query;

      query.handler = Object.assign(() => (isOpen() ? handler(query) : query.reject(transactionEnded())), handler);
      query.reject = (error) => {
        onError(error);
        reject.call(query, error);
      };
      return query;
    },
  };
  async function savepoint(...values: unknown[]): Promise<unknown> {
    if (!isOpen()) throw transactionEnded();
    const confine = (work: Function) => (inner: PostgresJs) => {
      const result: unknown = work(confined(inner, isOpen, onError));
      return settleIf<unknown>(isOpen, Array.isArray(result) ? Promise.all(result) : Promise.resolve(result));
    };
    return (tx.savepoint as Function)(...values.map((value) => (typeof value === "function" ? confine(value) : value)));
  }
  const own = { savepoint, unsafe: new Proxy(tx.unsafe, calls) };
  return new Proxy<PostgresJs>(tx, { ...calls, get: (_, name) => Reflect.get(Object.hasOwn(own, name) ? own : tx, name) });
}
