// Makes a handler's transaction the current one of typeorm-transactional or @nestjs-cls/transactional, so that the
// application's services join it. Neither has a public way to adopt a transaction.

import { invalid } from "./errors.js";

/** Keeps `tx` current inside `scope`. The library takes the result of `scope` for that of the transaction. */
export type Ambient = (tx: object, scope: () => Promise<void>) => Promise<void>;

interface DataSource {
  "@transactional/data-source"?: string;
  manager: object;
  transaction(work: (manager: object) => unknown): unknown;
}

interface TransactionHost {
  _options: { getFallbackInstance(): unknown };
  cls: { run<T>(options: { ifNested: "inherit" }, work: () => T): T };
  setTxInstance(tx: object | undefined): void;
}

/** The exports of either library. */
interface Library {
  getDataSourceByName?(name: string): unknown;
  runInTransaction(work: () => Promise<void>, options: { connectionName: string; propagation: "REQUIRES_NEW" }): Promise<void>;
  TransactionHost?: { _instanceMap?: Map<symbol, TransactionHost> };
}

const ENTRY_FILE = /(typeorm-|@nestjs-cls.)transactional.dist.(src.)?index\.js$/;
const ambients = new WeakMap<object, Ambient | undefined>();

/** Finds the library that manages a pool's transactions. It looks once, when the first handler runs. */
export function ambientOf(database: object): Ambient | undefined {
  if (!ambients.has(database)) {
    // An EntityManager can stand for its DataSource.
    const pool = ("getRepository" in database && "connection" in database ? database.connection : database) as DataSource;
    ambients.set(database, typeormTransactional(pool) ?? nestjsCls(pool));
  }
  return ambients.get(database);
}

/** Returns the result of `work` at once, but stays in the scope, so that the library's hooks wait for the real commit. */
export function runInAmbient(ambient: Ambient, tx: object, work: () => Promise<void>, committed: Promise<void>): Promise<void> {
  return new Promise((resolve, reject) => {
    async function scope(): Promise<void> {
      // A handler that has timed out keeps its ended transaction. Otherwise its late writes would go to the pool.
      await work().then(resolve, reject);
      await committed;
    }

    ambient(tx, scope).catch(reject);
  });
}

/** Only the copy that the application has loaded knows its pools, so nothing is imported. */
function loadedLibraries(): Library[] {
  const modules = (typeof require === "function" && require.cache) || {};
  return Object.keys(modules).filter((path) => ENTRY_FILE.test(path)).map((path) => modules[path]!.exports as Library);
}

function typeormTransactional(db: DataSource): Ambient | undefined {
  const connectionName = db["@transactional/data-source"];
  if (typeof connectionName !== "string") return undefined;

  const library = loadedLibraries().find((loaded) => loaded.getDataSourceByName?.(connectionName) === db);
  if (!library) {
    throw invalid("typeorm-transactional is out of reach, so repositories would write outside the handler's transaction; keep it and sendoff out of your bundle");
  }

  return (tx, scope) => {
    // The library calls `db.transaction` before its first wait, so no other caller gets this stand-in.
    const { transaction } = db;
    let isAdopted = false;
    db.transaction = (work) => {
      db.transaction = transaction;
      isAdopted = true;
      return work(tx);
    };

    const ifAdopted = (): Promise<void> => (isAdopted ? scope() : Promise.reject(invalid("this version of typeorm-transactional is not supported")));
    try {
      return library.runInTransaction(ifAdopted, { connectionName, propagation: "REQUIRES_NEW" });
    } finally {
      db.transaction = transaction;
    }
  };
}

function nestjsCls(pool: { manager?: object }): Ambient | undefined {
  const hosts = loadedLibraries().flatMap((library) => Array.from(library.TransactionHost?.["_instanceMap"]?.values() ?? []));
  const outsideTransactions = "createQueryRunner" in pool ? pool.manager : pool;
  const host = hosts.find((candidate) => candidate["_options"].getFallbackInstance() === outsideTransactions);
  if (!host) return undefined;

  return (tx, scope) =>
    host.cls.run({ ifNested: "inherit" }, () => {
      host.setTxInstance(tx);
      return scope().finally(() => host.setTxInstance(undefined));
    });
}
