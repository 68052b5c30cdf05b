import { shared } from "../shared.js";
import { type AsyncDriver, ended, guarded, nativeSql, type Result, type Value } from "./driver.js";
import { pooledTransaction } from "./pooled.js";
import { sessionOf } from "./session.js";

export interface PgClient {
  query(sql: string, values?: Value[]): Promise<Result>;
  /** Since pg 8.21. */
  getTransactionStatus?(): string | null;
  readyForQuery?: boolean;
  pipeline?: boolean;
  _queryQueue?: unknown[];
}

export interface PgPool extends PgClient {
  options?: { max?: number };
  totalCount: number;
  _clients?: NodeJS.EventEmitter[];
  on?: NodeJS.EventEmitter["on"];
  connect(): Promise<PgClient & NodeJS.EventEmitter & { release(broken: boolean): void }>;
}

export function pgClient(client: PgClient): AsyncDriver {
  const execute: AsyncDriver["execute"] = (statement) => client.query(nativeSql("postgres", statement), statement.values);
  return {
    sync: false,
    dialect: "postgres",
    inTransaction() {
      if (ended.has(client)) return false;
      const status = client.getTransactionStatus?.();
      return status ? status !== "I" : undefined;
    },
    execute: (statement) =>
      statement.needsTransaction && !isIdleInTransaction(client) ? guarded(execute, statement) : execute(statement),
  };
}

/** Then the next statement runs at once, and needs no guard. */
function isIdleInTransaction(client: PgClient): boolean {
  const isIdle = client.readyForQuery === true && !client.pipeline && client["_queryQueue"]?.length === 0;
  return isIdle && client.getTransactionStatus?.() === "T";
}

const heard = shared("heardEmitters", new WeakSet<object>());

function ignoreErrors(emitter: Pick<PgPool, "on">): void {
  if (!heard.has(emitter)) emitter.on?.("error", () => {});
  heard.add(emitter);
}

/** Without listeners, a lost connection ends the process. The pool replaces an idle one, and the next query reports any other. */
export function surviveLostConnections(pool: PgPool): void {
  if (heard.has(pool)) return;
  for (const emitter of [pool, ...(pool["_clients"] ?? [])]) ignoreErrors(emitter);
  pool.on?.("connect", ignoreErrors);
}

/** Sequelize listens only after an `await`. That is too late for an error that arrives in one packet with the end of the login. */
export function surviveLostLogins(manager: { lib?: { Client?: new () => NodeJS.EventEmitter } }): void {
  const { lib } = manager;
  if (!lib?.Client || heard.has(manager)) return;
  heard.add(manager);
  const Client = new Proxy(lib.Client, { construct: (...given) => Reflect.construct(...given).on("error", () => {}) });
  // The rest of the application shares the module, so it stays as it is.
  manager.lib = Object.create(lib, { Client: { value: Client } });
}

export interface PrismaPg {
  externalPool?: PgPool | null;
  connect(): Promise<{ underlyingDriver?(): PgPool; dispose(): Promise<void> }>;
}

/** Prisma also listens only after an `await`. A pool that it has already made is out of reach. */
export function protectPrismaPool(factory: PrismaPg): void {
  if (heard.has(factory) || factory.externalPool === undefined) return;
  heard.add(factory);
  if (factory.externalPool) surviveLostConnections(factory.externalPool);
  const connect = factory.connect.bind(factory);
  factory.connect = async () => {
    const adapter = await connect();
    if (adapter.underlyingDriver) surviveLostConnections(adapter.underlyingDriver());
    return adapter;
  };
}

export function pgPool(pool: PgPool): AsyncDriver {
  surviveLostConnections(pool);
  return {
    ...pgClient(pool),
    inTransaction: () => false,
    poolSize: pool.options?.max,
    async transaction(work, supervision) {
      const { totalCount } = pool;
      const connecting = pool.connect();
      // By default, a new connection waits for a silent server for ever, and keeps its place in the pool.
      if (pool.totalCount > totalCount) supervision?.hold(sessionOf(pool["_clients"]?.at(-1)));
      const client = await connecting;
      // A wrapper of the pool may not pass on its events.
      ignoreErrors(client);
      return pooledTransaction("postgres", client, work, (broken) => client.release(broken), supervision);
    },
  };
}
