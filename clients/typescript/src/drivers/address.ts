// Finds the settings with which a pool connects. Kysely, Bun.SQL and Prisma's MariaDB adapter hide theirs.

/** As pg and mysql2 name them. */
export interface Address extends Record<string, unknown> {
  connectionString?: string | undefined;
}

function at(value: unknown, ...path: string[]): Address | undefined {
  return path.reduce((inner, name) => Object(inner)[name], value) as Address | undefined;
}

export function addressOf(db: unknown): Address | undefined {
  if (at(db, "$queryRawUnsafe")) return at(db, "_engineConfig", "adapter", "config");
  // Drizzle and TypeORM
  const inner = at(db, "session", "client") ?? at(db, "driver", "master") ?? at(db, "driver", "pool");
  if (inner) return addressOf(inner);
  if (at(db, "totalCount") !== undefined) return at(db, "options");
  if (at(db, "typed")) return postgresJs(at(db, "options"));
  if (at(db, "getDialect")) return sequelize(at(db, "config"));
  // Knex and mysql2
  return at(db, "client", "connectionSettings") ?? at(at(db, "pool") ?? db, "config", "connectionConfig");
}

function postgresJs({ host, port, user, pass, database, ssl, socket, connection }: Address = {}): Address {
  // Without a mode, the relay prefers TLS.
  const tls = ssl === "require" ? "no-verify" : ssl !== "prefer" && ssl !== "allow" && ssl;
  return { host: String(host), port: String(port), user, password: pass, database, ssl: tls, stream: socket, options: at(connection, "options") };
}

function sequelize({ host, port, username, password, database, replication, dialectOptions }: Address = {}): Address | undefined {
  return replication ? undefined : { ...Object(dialectOptions), host, port, user: username, password, database };
}
