// Recognizes the caller's connection.

import { invalid } from "../errors.js";
import { type Adapter, adapted, custom, type OwnAdapter } from "./adapter.js";
import { type BetterSqlite3, betterSqlite3 } from "./better-sqlite3.js";
import { type BunSql, bunSql } from "./bun.js";
import type { Driver } from "./driver.js";
import { type Drizzle, drizzle } from "./drizzle.js";
import { type Knex, knex } from "./knex.js";
import { type Kysely, kysely } from "./kysely.js";
import { type Mysql2Connection, mysql2Connection, type Mysql2Pool, mysql2Pool } from "./mysql2.js";
import { type PgClient, pgClient, type PgPool, pgPool } from "./pg.js";
import { type PGlite, pglite, type PGliteTransaction, pgliteTransaction } from "./pglite.js";
import { type PostgresJs, postgresJs } from "./postgres-js.js";
import { type Prisma8, prisma8 } from "./prisma-8.js";
import { type Prisma, prisma } from "./prisma.js";
import { type Sequelize, sequelize, type SequelizeTransaction, sequelizeTransaction } from "./sequelize.js";
import { type DataSource, dataSource, type EntityManager, type QueryRunner, queryRunner } from "./typeorm.js";

export function driverFor(connection: unknown): Driver {
  const driver = detect(connection);
  if (driver) return driver;
  throw invalid(
    "unsupported connection; pass one of pg, Postgres.js, mysql2, better-sqlite3, Bun or PGlite, of Drizzle, TypeORM " +
      "or Sequelize on one of these, of Knex, Kysely or Prisma 6 or 7 on PostgreSQL, MySQL or SQLite, of Prisma 8 on PostgreSQL, or an adapter",
  );
}

function detect(db: unknown): Driver | undefined {
  // Prisma comes first, since its models can have any name.
  if (has<Prisma>(db, "$queryRawUnsafe")) return prisma(db);
  if (has<Prisma8>(db, "orm", "raw", "nativeEnums")) return prisma8(db);
  if (has<Drizzle>(db, "session", "dialect")) {
    const inner = detect(db.session.client);
    return inner && drizzle(db, inner);
  }
  if (has<Knex>(db, "raw", "client", "transaction")) return knex(db);
  if (has<Kysely>(db, "executeQuery", "isTransaction")) return kysely(db);
  if (has<BetterSqlite3>(db, "prepare", "pragma", "inTransaction")) return betterSqlite3(db);
  if (has<PostgresJs>(db, "unsafe", "typed")) return postgresJs(db);
  if (has<PgPool>(db, "query", "totalCount")) return pgPool(db);
  if (has<PgClient>(db, "query", "escapeLiteral")) return pgClient(db);
  if (has<{ promise(): unknown }>(db, "execute", "promise")) return detect(db.promise());
  if (has<Mysql2Pool>(db, "execute", "getConnection", "pool")) return mysql2Pool(db);
  if (has<Mysql2Connection>(db, "execute", "beginTransaction", "connection")) return mysql2Connection(db);
  if (has<BetterSqlite3>(db, "prepare", "fileControl", "inTransaction")) return betterSqlite3(db);
  if (has<Adapter>(db, "dialect", "execute")) return custom(db);
  const adapter = adapterFor(db);
  return adapter && adapted(adapter);
}

function adapterFor(db: unknown): OwnAdapter | undefined {
  if (has<DataSource>(db, "createQueryRunner", "driver")) return dataSource(db, driverFor);
  if (has<QueryRunner>(db, "startTransaction", "isTransactionActive")) return queryRunner(db, driverFor);
  if (has<EntityManager>(db, "getRepository", "connection")) return adapterFor(db.queryRunner ?? db.connection);
  if (has<Sequelize>(db, "getDialect", "connectionManager")) return sequelize(db, driverFor);
  if (has<SequelizeTransaction>(db, "afterCommit", "sequelize")) return sequelizeTransaction(db, driverFor);
  if (has<BunSql>(db, "unsafe", "beginDistributed")) return bunSql(db);
  if (has<PGlite>(db, "execProtocol", "isInTransaction")) return pglite(db);
  if (has<PGliteTransaction>(db, "query", "exec", "rollback", "closed")) return pgliteTransaction(db);
  return undefined;
}

function has<T>(value: unknown, ...names: string[]): value is T {
  return names.every((name) => (value as Record<string, unknown> | null)?.[name] !== undefined);
}
