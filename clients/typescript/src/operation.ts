// An operation is a generator that yields statements, so that one implementation serves both synchronous and
// asynchronous drivers.

import type { Connection, Returned } from "./connection.js";
import { driverFor } from "./drivers/detect.js";
import type { AsyncDriver, Dialect, Result, Row, Statement, SyncDriver, Value } from "./drivers/driver.js";
import { NotInTransaction, transactionEnded } from "./errors.js";
import { settings } from "./settings.js";
import { shared } from "./shared.js";

export type Operation<T> = Generator<Statement, T, Result>;

/** Called after each `write`, so that running workers can wake their relays. */
export const writeListeners = shared("writeListeners", new Set<() => void>());

/** Runs an operation on any connection. */
export function run<C extends Connection, T>(connection: C, start: (dialect: Dialect) => Operation<T>): Returned<C, T> {
  const driver = driverFor(connection);
  const operation = start(driver.dialect);
  return (driver.sync ? runSync(driver, operation) : runAsync(driver, operation)) as Returned<C, T>;
}

/** Handles whose handler has failed, until their rollback. The handler's other branches cannot `write` meanwhile. */
export const failing = shared("failing", new WeakSet<object>());

/** Runs an operation that must be part of the caller's transaction. On PostgreSQL its statements must suit `guarded`. */
export function write<C extends Connection, T>(tx: C, start: (dialect: Dialect) => Operation<T>, advice?: string): Returned<C, T> {
  return run(tx, function* (dialect) {
    const driver = driverFor(tx);
    if (driver.inTransaction() === false) {
      const reason = "this call needs an open transaction; it has ended, was not begun, or this is a pool";
      throw new NotInTransaction(advice ? `${reason}; ${advice}` : reason);
    }
    const operation = start(dialect);
    let step = operation.next();
    while (!step.done) {
      let result: Result;
      try {
        if (driver.inTransaction() === false || failing.has(tx)) throw transactionEnded();
        result = yield { needsTransaction: true, ...step.value };
      } catch (error) {
        step = operation.throw(error);
        continue;
      }
      step = operation.next(result);
    }
    for (const listener of writeListeners) listener();
    return step.value;
  });
}

function runSync<T>(driver: SyncDriver, operation: Operation<T>): T {
  let step = operation.next();
  while (!step.done) {
    let result: Result;
    try {
      result = driver.execute(step.value);
    } catch (error) {
      step = operation.throw(error);
      continue;
    }
    step = operation.next(result);
  }
  return step.value;
}

async function runAsync<T>(driver: AsyncDriver, operation: Operation<T>): Promise<T> {
  let step = operation.next();
  while (!step.done) {
    step = await driver.execute(step.value).then(
      (result) => operation.next(result),
      (error: unknown) => {
        // mysql2 and PGlite attach the statement's values, and so the payload.
        if (error instanceof Error) for (const name of ["sql", "params"]) Reflect.deleteProperty(error, name);
        return operation.throw(error);
      },
    );
  }
  return step.value;
}

export function* execute(sql: string, values: Value[] = []): Operation<Result> {
  return yield { sql, values, returnsRows: false };
}

export function* query(sql: string, values: Value[] = []): Operation<Row[]> {
  return (yield { sql, values, returnsRows: true }).rows;
}

/** Returns the qualified name of one of Sendoff's tables or functions. */
export function qualified(dialect: Dialect, name: string): string {
  return dialect === "postgres" ? `"${settings.schema.replaceAll('"', '""')}".${name}` : `sendoff_${name}`;
}

/** Binds text. MySQL gets bytes, which no character set or escaping mode can alter. */
export function bindText(dialect: Dialect, text: string | null): Value {
  return dialect === "mysql" && text !== null ? Buffer.from(text) : text;
}

/** Reads a column that the driver returns as text or bytes. */
export function readBytes(column: unknown): Buffer {
  return Buffer.from((column ?? "") as string | Uint8Array);
}

/** Reads a column of bytes. On PostgreSQL, select it as hex, because Prisma 8 returns every column as text. */
export function readBinary(dialect: Dialect, column: unknown): Buffer {
  return dialect === "postgres" ? Buffer.from(String(column ?? ""), "hex") : readBytes(column);
}

export function readText(column: unknown): string | null {
  return column === null ? null : readBytes(column).toString();
}
