// Runs a handler in a transaction that also records its messages in the inbox, so that each is applied once.

import type { Connection, SyncConnection } from "./connection.js";
import type { Delivery } from "./delivery.js";
import { driverFor } from "./drivers/detect.js";
import type { AsyncDriver, Dialect, Driver, Row } from "./drivers/driver.js";
import { invalid } from "./errors.js";
import { endedEarly, FORBID_COMMIT, Guard } from "./guard.js";
import { type InboxKey, recordAll, sweep } from "./inbox.js";
import { type Operation, query, readText, run } from "./operation.js";

export type Work = (tx: object, delivery: Delivery) => unknown;

export interface Attempt {
  consumer: string;
  deliveries: Delivery[];
  work: Work;
  /** Runs everything between the begin and the commit of an asynchronous transaction. It may throw to abandon that. */
  supervise?: (tx: object, session: number | null, body: (tx: object) => Promise<void>) => Promise<void>;
}

/** Messages that are admitted together and share a guard. */
interface Group {
  deliveries: Delivery[];
  keys: InboxKey[];
  guard: Guard;
}

const POSTGRES_SESSION = "SELECT pg_backend_pid()::text AS session";
const MUST_BE_SYNC = "this driver's transactions cannot wait, so the handler must not be async or return a promise";

/** Returns the driver of something that can begin transactions. */
export function poolDriver(database: Connection): Driver {
  const driver = driverFor(database);
  if (!driver.transaction) throw invalid("a handler begins its own transactions; pass a pool, not a connection or transaction");
  return driver;
}

/** Refuses a handler whose work would not be part of the transaction. */
export function checkWork(driver: Driver, work: unknown): void {
  if (typeof work !== "function") throw invalid("the handler must be a function");
  refuseGenerator(work);
  // The rest of an async function would run after the rollback.
  if (driver.sync && Reflect.get(work, Symbol.toStringTag) === "AsyncFunction") throw invalid(MUST_BE_SYNC);
}

/** Applies the new ones among the deliveries, in one transaction. */
export async function applyOnce(driver: Driver, { consumer, deliveries, work, supervise }: Attempt): Promise<void> {
  if (driver.sync && driver.inTransaction()) {
    throw invalid("the connection is in another transaction, so the handler cannot commit");
  }
  const transaction = driver.transaction as NonNullable<AsyncDriver["transaction"]>;
  // Where a handler's COMMIT cannot be refused, it must not take along the records of messages still to come.
  const groups = (driver.dialect === "postgres" ? [deliveries] : deliveries.map((one) => [one])).map((some): Group => {
    const keys = some.map(({ source, id }): InboxKey => [consumer, source, id]);
    return { deliveries: some, keys, guard: new Guard(driver, keys[0]!) };
  });
  let current: Group | undefined;
  async function applyAll(tx: object, opened?: Row): Promise<true> {
    async function body(handle: object): Promise<void> {
      for (current of groups) await applyAsync(handle as Connection, current, work, opened !== undefined);
    }
    if (supervise) await supervise(tx, opened ? sessionOf(opened) : await run(tx as Connection, identify), body);
    else await body(tx);
    return true;
  }

  try {
    if (driver.sync) {
      driver.transaction((tx) => {
        for (current of groups) applySync(tx as SyncConnection, current, work);
      });
      return;
    }
    const opening = driver.dialect === "postgres" ? `${FORBID_COMMIT}; ${POSTGRES_SESSION}` : undefined;
    // Knex resolves, without a value, if the handler calls `rollback()`.
    if (!(await transaction(applyAll, opening))) throw endedEarly();
  } catch (error) {
    const guard = current?.guard;
    try {
      if (guard?.mayHaveCommitted) await transaction((tx) => run(tx as Connection, () => guard.allowRetry()) as Promise<void>);
    } catch {
      guard?.reportUnchecked();
    }
    throw error;
  }
}

/** Returns the number by which another session can cancel this one's statement. */
export function* identify(dialect: Dialect): Operation<number | null> {
  if (dialect === "sqlite") return null;
  const [row] = yield* query(dialect === "postgres" ? POSTGRES_SESSION : "SELECT CAST(CONNECTION_ID() AS CHAR) AS session");
  return sessionOf(row);
}

function sessionOf(row: Row | undefined): number {
  return Number(readText(row?.["session"]));
}

function applySync(tx: SyncConnection, group: Group, work: Work): void {
  const [delivery] = run(tx, (dialect) => admit(dialect, group));
  if (!delivery) return;
  run(tx, () => group.guard.start());
  try {
    checkSyncResult(work(tx, delivery));
  } catch (error) {
    run(tx, () => group.guard.abandon());
    throw error;
  }
  run(tx, () => group.guard.finish());
}

async function applyAsync(tx: Connection, group: Group, work: Work, isGuarded: boolean): Promise<void> {
  const { guard } = group;
  const admitted = await run(tx, (dialect) => admit(dialect, group));
  if (!isGuarded) {
    if (admitted.length === 0) return;
    await run(tx, () => guard.start());
  }
  try {
    for (const delivery of admitted) refuseGenerator(await work(tx, delivery));
  } catch (error) {
    // Elsewhere the rollback must come at once, to stop the handler's other branches.
    if (guard.dialect === "sqlite") await run(tx, () => guard.abandon());
    throw error;
  }
  await run(tx, () => guard.finish());
  await run(tx, sweep);
}

/** Returns the deliveries that are new. */
function* admit(dialect: Dialect, { deliveries, keys }: Group): Operation<Delivery[]> {
  const isNew = yield* recordAll(dialect, keys);
  return deliveries.filter((_, index) => isNew[index]);
}

function checkSyncResult(result: unknown): void {
  refuseGenerator(result);
  if ("then" in Object(result)) throw invalid(MUST_BE_SYNC);
}

/** Takes the handler or, since a wrapper can hide a generator function, its result. */
function refuseGenerator(value: unknown): void {
  if (/^\[object (Async)?Generator(Function)?]$/.test(Object.prototype.toString.call(value))) {
    throw invalid("the handler must not be a generator, because its body would never run");
  }
}
