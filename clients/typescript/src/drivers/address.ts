// Finds the settings with which a pool connects. Kysely, Bun.SQL, Prisma 8 and Prisma's MariaDB adapter hide theirs.

import type { PgPool, PrismaPg } from "./pg.js";
import { parsePgUrl } from "./pg-url.js";

/** As pg and mysql2 name them. */
export interface Address extends Record<string, unknown> {
  connectionString?: string | undefined;
  /** Further parameters, which only Postgres.js has. */
  libpq?: Record<string, unknown>;
}

function at(value: unknown, ...path: string[]): Address | undefined {
  return path.reduce((inner, name) => Object(inner)[name], value) as Address | undefined;
}

/** Returns the settings of the pool's next connection. It calls the same functions and hooks as the pool would. */
export async function currentAddress(db: unknown): Promise<Address | undefined> {
  const address = await afterHooks(db);
  if (!address) return undefined;
  const { host, port, database } = address;
  const user: unknown = typeof address["user"] === "function" ? await address["user"]() : address["user"];
  const password: unknown = typeof address["password"] === "function" ? await address["password"]({ host, port, user, database }) : address["password"];
  return { ...address, user, password, ssl: resolveProfile(db, address["ssl"]) ?? defaultSsl((await prismaPool(db)) ?? db) };
}

/** Reads `pg.defaults.ssl` from a client that never connects, since a pool does not show it. */
function defaultSsl(db: unknown): unknown {
  const owner = at(db, "session", "client") ?? typeormPool(db) ?? moduleOf(db) ?? db;
  try {
    return new (Object(owner).Client)({}).connectionParameters.ssl;
  } catch {
    // The driver is not pg.
    return undefined;
  }
}

/** Prisma hides the pg pool that it makes, so this has its adapter make another, which never connects. */
async function prismaPool(db: unknown): Promise<PgPool | undefined> {
  const factory = at(db, "$queryRawUnsafe") && (at(db, "_engineConfig", "adapter") as PrismaPg | undefined);
  if (factory?.externalPool !== null) return factory?.externalPool;

  const adapter = await factory.connect();
  await adapter.dispose();
  return adapter.underlyingDriver?.();
}

/** Returns the pool of a `DataSource` or of its `EntityManager`. */
function typeormPool(db: unknown): Address | undefined {
  const driver = at(db, "driver") ?? at(db, "connection", "driver");
  return at(driver, "master") ?? at(driver, "pool");
}

/** Returns the driver's module inside Knex or Sequelize. */
function moduleOf(db: unknown): unknown {
  return at(db, "client", "driver") ?? at(db, "connectionManager", "lib");
}

/** Knex and Sequelize keep only the name of a TLS profile of mysql2, such as `Amazon RDS`. */
function resolveProfile(db: unknown, ssl: unknown): unknown {
  if (typeof ssl !== "string" || !ssl) return ssl;
  const { ConnectionConfig } = Object(moduleOf(db));
  return ConnectionConfig?.getSSLProfile?.(ssl) ?? ssl;
}

async function afterHooks(db: unknown): Promise<Address | undefined> {
  const { client, runHooks, connectionManager } = Object(db);
  if (client?.connectionConfigProvider && client.connectionConfigExpirationChecker?.()) {
    const { expirationChecker, ...connectionSettings } = await client.connectionConfigProvider();
    // Knex must get the result too, because its checker may now say that nothing has expired.
    Object.assign(client, { connectionSettings, connectionConfigExpirationChecker: expirationChecker });
  }
  if (!runHooks || !connectionManager) return addressOf(db);
  // Sequelize
  const config = { ...connectionManager.config };
  await runHooks.call(db, "beforeConnect", config);
  return sequelize(config);
}

/** Returns the host and port of a pool or connection, if it shows them and has only one. */
export function serverOf(db: unknown): { host: string; port: number | undefined } | undefined {
  const address = addressOf(db);
  const url = address?.connectionString || address?.["uri"];
  const { host, port, socketPath }: Address = (url ? parsePgUrl(String(url))?.fields : address) ?? {};
  if (socketPath) return { host: String(socketPath), port: undefined };
  return host && !String(host).includes(",") ? { host: String(host), port: Number(port) || undefined } : undefined;
}

function addressOf(db: unknown): Address | undefined {
  if (at(db, "$queryRawUnsafe")) return at(db, "_engineConfig", "adapter", "config");
  // Drizzle, TypeORM, and Knex on a pool of the application
  const inner = at(db, "session", "client") ?? typeormPool(db) ?? at(db, "client", "config", "connectionPool");
  if (inner) return addressOf(inner);
  if (at(db, "totalCount") !== undefined) return at(db, "options");
  if (at(db, "escapeLiteral")) return at(db, "connectionParameters");
  if (at(db, "typed")) return at(db, "options") && postgresJs(at(db, "options"));
  if (at(db, "getDialect")) return sequelize(at(db, "config"));
  if (at(db, "beginTransaction")) return at(db, "config");
  // Knex and mysql2
  return at(db, "client", "connectionSettings") ?? at(at(db, "pool") ?? db, "config", "connectionConfig");
}

function postgresJs(options: Address = {}): Address | undefined {
  const { path, user, pass, database, ssl, socket, connection, target_session_attrs, channel_binding, require_auth } = options;
  // A URL names a socket by its folder and port.
  const [host, port] = path ? (/^(\/.*)\/\.s\.PGSQL\.(\d+)$/.exec(String(path))?.slice(1) ?? []) : [options["host"], options["port"]];
  if (!host) return undefined;

  const tls = postgresJsSsl(ssl);
  const libpq = { target_session_attrs, channel_binding, require_auth };
  return { host: String(host), port: String(port), user, password: pass, database, ssl: tls, stream: socket, options: at(connection, "options"), libpq };
}

/** Returns the option as pg would have it. */
function postgresJsSsl(ssl: unknown): unknown {
  if (typeof ssl !== "string") return ssl;
  if (ssl === "require") return { rejectUnauthorized: false };
  // Without a mode, the relay prefers TLS. Postgres.js verifies in every other mode, even in pg's `no-verify`.
  return !["", "disable", "allow", "prefer"].includes(ssl);
}

function sequelize({ host, port, username, password, database, replication, dialectOptions }: Address = {}): Address | undefined {
  return replication ? undefined : { ...Object(dialectOptions), host, port, user: username, password, database };
}
