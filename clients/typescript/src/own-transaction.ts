// Sends a message for code that has no transaction.

import type { Connection, Returned } from "./connection.js";
import { driverFor } from "./drivers/detect.js";
import type { AsyncDriver } from "./drivers/driver.js";
import { invalid, SendoffError } from "./errors.js";
import type { Message } from "./message.js";
import { send } from "./outbox.js";

const BEGIN_MS = 10_000;
const NEEDS_POOL = "sendInOwnTransaction needs a pool, or a database with no open transaction; inside a transaction, use send";

/**
 * Begins a transaction on the pool, sends the message, commits, and returns the id. The message is not atomic with any other write.
 *
 * If you call it while your own transaction is open, the result depends on what you pass:
 *
 * - The transaction, or a single connection, gives `InvalidInput`.
 * - So does better-sqlite3, Drizzle or TypeORM on it, `bun:sqlite` or PGlite.
 * - On a pool with a free connection, the message commits, even if your transaction rolls back.
 * - A pool with no free connection, such as Knex, Kysely, Prisma or `Bun.SQL` on SQLite, gives a `SendoffError` with
 *   the code `timeout` after 10 s. Nothing is sent.
 *
 * The limit of 10 s applies to any wait for a connection. With TypeORM on SQLite, a call from a handler's transaction
 * also ends at that limit.
 */
export function sendInOwnTransaction<D extends Connection>(database: D, message: Message): Returned<D, string> {
  const driver = driverFor(database);
  if (!driver.sync) return sendOnPool(driver, message) as Returned<D, string>;
  if (driver.inTransaction()) throw invalid(NEEDS_POOL);
  return driver.transaction((tx) => send(tx as D, message));
}

/** The caller's own transaction may hold the pool's last connection. No driver tells, so the wait has a limit. */
function sendOnPool(driver: AsyncDriver, message: Message): Promise<string> {
  return new Promise((resolve, reject) => {
    if (!driver.transaction) throw invalid(NEEDS_POOL);
    let timeout: SendoffError | undefined;
    const timer = setTimeout(() => {
      timeout = new SendoffError("timeout", `sendInOwnTransaction got no connection in ${BEGIN_MS / 1000} s, and sent nothing; inside a transaction, use send`);
      reject(timeout);
    }, BEGIN_MS);
    const unlessLate = (call: typeof send) => async (connection: object): Promise<string> => {
      clearTimeout(timer);
      if (timeout) throw timeout;
      return call(connection as Connection, message);
    };
    const sending = driver.borrow?.(unlessLate(sendInOwnTransaction)) ?? driver.transaction(unlessLate(send));
    void sending.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}
