// Runs a handler in a transaction that also records its messages in the inbox, so that each is applied once.

import { ambientOf, runInAmbient } from "./ambient.js";
import { checkClaims, keepResults } from "./claim.js";
import type { Connection, SyncConnection } from "./connection.js";
import type { Delivery } from "./delivery.js";
import { driverFor } from "./drivers/detect.js";
import { type Driver, ended } from "./drivers/driver.js";
import { invalid } from "./errors.js";
import { checkCursor, Guard, hasStoppedAtRollback } from "./guard.js";
import { type InboxKey, record, recordAll } from "./inbox.js";
import { type Operation, run } from "./operation.js";
import { Supervisor } from "./supervisor.js";

export type Work = (tx: object, delivery: Delivery) => unknown;

export interface Attempt {
  /** The application's pool, even if a test drains another connection. */
  database: Connection;
  consumer: string;
  deliveries: Delivery[];
  work: Work;
}

const MUST_BE_SYNC = "this driver's transactions cannot wait, so the handler must not be async or return a promise";

/** Returns the driver of something that can begin transactions. */
export function poolDriver(database: Connection): Driver {
  const driver = driverFor(database);
  if (!driver.transaction) throw invalid("a handler begins its own transactions; pass a pool, not a connection or transaction");
  return driver;
}

/** Refuses a handler whose work would not be part of the transaction. */
export function checkWork(driver: { sync: boolean }, work: unknown): void {
  if (typeof work !== "function") throw invalid("the handler must be a function");
  refuseGenerator(work);
  // The rest of an async function would run after the rollback.
  if (driver.sync && Reflect.get(work, Symbol.toStringTag) === "AsyncFunction") throw invalid(MUST_BE_SYNC);
}

/** Applies the new ones among the deliveries, in one transaction. */
export async function applyOnce(driver: Driver, { database, consumer, deliveries, work }: Attempt, supervisor = new Supervisor()): Promise<void> {
  if (driver.sync && driver.inTransaction()) {
    throw invalid("the connection is in another transaction, so the handler cannot commit");
  }
  const keyOf = ({ source, id }: Delivery): InboxKey => [consumer, source, id];
  function call(tx: object, delivery: Delivery): unknown {
    // A handler's ROLLBACK must not return into an earlier message.
    supervisor.savepoint.isSet = false;
    supervisor.hasCalledHandler = true;
    return work(tx, delivery);
  }
  async function callAsync(tx: object, delivery: Delivery): Promise<void> {
    const ambient = ambientOf(database);
    const handle = async (): Promise<void> => refuseGenerator(await call(tx, delivery));

    supervisor.checkRunning();
    await (ambient ? runInAmbient(ambient, tx, handle, committed) : handle());
    supervisor.checkRunning();
  }

  if (driver.sync) {
    return driver.transaction((tx) => {
      for (const delivery of deliveries) {
        const guard = run(tx as SyncConnection, () => admitGuarded(driver, keyOf(delivery)));
        if (!guard) continue;

        try {
          checkSyncResult(call(tx, delivery));
          run(tx as SyncConnection, () => guard.finish());
        } catch (error) {
          throw run(tx as SyncConnection, () => guard.fail(error, supervisor.savepoint.hasChainedRollback));
        }
      }
      run(tx as SyncConnection, (dialect) => checkClaims(dialect, supervisor.claims));
      run(tx as SyncConnection, (dialect) => keepResults(dialect, supervisor.results()));
    }, supervisor);
  }
  const keys = deliveries.map(keyOf);
  const committed = supervisor.transact(driver, keys, async (tx, added) => {
    if (driver.dialect === "postgres") {
      const isNew = added ? [...String(added)].map((digit) => digit === "1") : await run(tx, () => recordAll(keys));
      for (const [position, delivery] of deliveries.filter((_, index) => isNew[index]).entries()) {
        // After one handler's ROLLBACK, the next one's writes would commit by themselves.
        if (position > 0 && !supervisor.seesTransactionEnd) await run(tx, () => checkCursor());
        await callAsync(tx, delivery);
      }
      return;
    }
    for (const delivery of deliveries) {
      const guard = await run(tx, () => admitGuarded(driver, keyOf(delivery)));
      if (!guard) continue;

      try {
        await callAsync(tx, delivery);
        await run(tx, () => guard.finish());
      } catch (error) {
        supervisor.checkRunning();
        // A handle that has ended has refused the handler's later writes.
        if (ended.has(tx)) throw error;
        if (driver.dialect === "mysql" && !driver.alwaysPrepares && (await hasStoppedAtRollback(tx, error))) throw error;

        supervisor.checkRunning();
        throw await supervisor.afterFailure(tx, () => guard.fail(error, supervisor.savepoint.hasChainedRollback));
      }
    }
  });
  return committed;
}

/** Returns a guard if the message is new. One at a time, or an early commit would take along the records of later messages. */
function* admitGuarded(driver: Driver, key: InboxKey): Operation<Guard | undefined> {
  if (!(yield* record(driver.dialect, key))) return undefined;
  const guard = new Guard(driver, key);
  yield* guard.start();
  return guard;
}

export function checkSyncResult(result: unknown): void {
  refuseGenerator(result);
  if ("then" in Object(result)) throw invalid(MUST_BE_SYNC);
}

/** Takes the handler or, since a wrapper can hide a generator function, its result. */
export function refuseGenerator(value: unknown): void {
  if (/^\[object (Async)?Generator(Function)?]$/.test(Object.prototype.toString.call(value))) {
    throw invalid("the handler must not be a generator, because its body would never run");
  }
}
