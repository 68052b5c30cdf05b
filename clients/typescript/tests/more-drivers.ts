// The drivers that only `./test full` installs.

import { PrismaBetterSqlite3 } from "@prisma/adapter-better-sqlite3";
import { PrismaMariaDb } from "@prisma/adapter-mariadb";
import { PrismaPg } from "@prisma/adapter-pg";
import { defineContract, postgres15, postgresDriver } from "@prisma/orm-postgres/contract-builder";
import prisma8 from "@prisma/orm-postgres/runtime";
import Sqlite from "better-sqlite3";
import { sql as drizzleSql } from "drizzle-orm";
import { drizzle as drizzleSqlite } from "drizzle-orm/better-sqlite3";
import * as mysqlCore from "drizzle-orm/mysql-core";
import { drizzle as drizzleMysql } from "drizzle-orm/mysql2";
import { drizzle as drizzlePg } from "drizzle-orm/node-postgres";
import { pgTable, text as pgText } from "drizzle-orm/pg-core";
import { drizzle as drizzlePostgresJs } from "drizzle-orm/postgres-js";
import knex, { type Knex } from "knex";
import * as kysely from "kysely";
import mysql from "mysql2";
import pg from "pg";
import postgres from "postgres";
import type { Adapter } from "sendoff";
import { Sequelize } from "sequelize";
import { DataSource, type DataSourceOptions } from "typeorm";
import { type Client, client, type Driver, openMysql2, openPg } from "./drivers.ts";
import { PrismaClient as PrismaMysql } from "./generated/mysql/client.ts";
import { PrismaClient as PrismaPostgres } from "./generated/postgresql/client.ts";
import { PrismaClient as PrismaSqlite } from "./generated/sqlite/client.ts";
import { sqlitePath } from "./support.ts";

const INSERT = "INSERT INTO effects (id) VALUES ('late')";
// Without a timeout, Postgres.js 3 waits for ever for a connection that was lost during a query.
const END = { timeout: 5 };
// A query is not sent until it is awaited.
const isPostgresJs3 = !("connection" in postgres().unsafe("SELECT 1"));
const pgEffects = pgTable("effects", { id: pgText("id") });
const mysqlEffects = mysqlCore.mysqlTable("effects", { id: mysqlCore.text("id") });

/** Runs a query that does nothing until it is awaited. */
async function lazily(query: PromiseLike<unknown>, late: () => Promise<string>): Promise<void> {
  await late();
  await query;
}

function openKnex(config: Knex.Config): Client {
  const db = knex({ ...config, log: { warn() {} } });
  return client(db, {
    transaction: (work) => db.transaction(async (tx) => work(tx)),
    execute: (tx, sql) => tx.raw(sql),
    commits: [(tx) => tx.commit()],
    rollback: (tx) => tx.rollback(),
    builders: [(tx, late) => lazily(tx.raw(INSERT), late), (tx, late) => tx.transaction((inner) => lazily(inner.raw(INSERT), late))],
    close: () => db.destroy(),
  });
}

function openKysely(dialect: kysely.Dialect): Client {
  const plugins = [new kysely.CamelCasePlugin(), new kysely.ParseJSONResultsPlugin()];
  const db = new kysely.Kysely<{ effects: { id: string } }>({ dialect, plugins });
  return client(db, {
    transaction: (work) => db.transaction().execute(async (tx) => work(tx)),
    execute: (tx, sql) => kysely.sql.raw(sql).execute(tx),
    builders: [async (tx, late) => tx.insertInto("effects").values({ id: await late() }).execute()],
    close: () => db.destroy(),
  });
}

// Only for the tests' own transactions. Handlers get a client with Prisma's defaults.
const PATIENT = { maxWait: 120_000, timeout: 120_000 };

function openPrisma(db: PrismaPostgres): Client {
  return client(db, {
    transaction: (work) => db.$transaction(async (tx) => work(tx), PATIENT),
    execute: (tx, sql) => tx.$executeRawUnsafe(sql),
    builders: [(tx, late) => lazily(tx.$executeRawUnsafe(INSERT), late)],
    close: () => db.$disconnect(),
  });
}

function openPrisma8(url: string): Client {
  const contract = defineContract({ requiredCapabilities: [...postgres15, ...postgresDriver] }, ({ field, model, type }) => ({
    models: { Effect: model("Effect", { fields: { id: field.column(type.String()).id() } }).sql({ table: "effects" }) },
  }));
  const db = prisma8({ contract, url, verifyContractSignature: false });
  return client(db, {
    transaction: (work) => db.transaction(async (tx) => work(tx)),
    execute: (tx, sql) => tx.execute(tx.raw.sql(Object.assign([sql], { raw: [sql] })).affectedCount().build()),
    builders: [
      async (tx, late) => tx.orm.public.Effect.create({ id: await late() }),
      (tx, late) => tx.transaction(async (inner) => inner.orm.public.Effect.create({ id: await late() })),
    ],
    close: () => db.close(),
  });
}

async function openTypeOrm(options: DataSourceOptions): Promise<Client> {
  const db = await new DataSource(options).initialize();
  return client(db, {
    transaction: (work) => db.transaction(async (tx) => work(tx)),
    execute: (tx, sql) => tx.query(sql),
    commits: [(tx) => tx.queryRunner!.commitTransaction()],
    rollback: (tx) => tx.queryRunner!.rollbackTransaction(),
    afterCommit: (_, callback) => db.subscribers.push({ afterTransactionCommit: () => (db.subscribers.pop(), callback()) }),
    builders: [
      async (tx, late) => tx.createQueryBuilder().insert().into("effects", ["id"]).values({ id: await late() }).execute(),
      (tx, late) => tx.transaction((inner) => late().then(() => inner.query(INSERT))),
    ],
    close: () => db.destroy(),
  });
}

function openSequelize(url: string): Client {
  const db = new Sequelize(url, { logging: false });
  return client(db, {
    transaction: (work) => db.transaction(async (tx) => work(tx)),
    execute: (transaction, sql) => db.query(sql, { transaction }),
    commits: [(tx) => tx.commit()],
    rollback: (tx) => tx.rollback(),
    afterCommit: (tx, callback) => tx.afterCommit(callback),
    builders: [(tx, late) => db.transaction({ transaction: tx }, (transaction) => late().then(() => db.query(INSERT, { transaction })))],
    close: () => db.close(),
  });
}

/** The adapter of the reference page. */
function openAdapter(url: string): Client {
  const sql = postgres(url, { onnotice() {} });
  const adapt = (db: postgres.ISql): Adapter => ({
    dialect: "postgres",
    execute: async ({ sql: text, values }) => ({ rows: await db.unsafe(text, values) }),
  });
  const pool: Adapter<Adapter & { own: postgres.ISql }> = {
    ...adapt(sql),
    transaction: async (work) => (await sql.begin(async (own) => ({ result: await work({ ...adapt(own), own }) }))).result,
    poolSize: 10,
  };
  return client(pool, {
    transaction: (work) => pool.transaction!(async (tx) => work(tx)),
    execute: (tx, text) => tx.own.unsafe(text),
    close: () => sql.end(),
  });
}

export const drivers: Driver[] = [
  { name: "An adapter", dialect: "postgres", open: openAdapter },
  { name: "Prisma 8", dialect: "postgres", open: openPrisma8 },
  { name: "TypeORM", dialect: "postgres", open: (url) => openTypeOrm({ type: "postgres", url }) },
  { name: "TypeORM", dialect: "mysql", open: (url) => openTypeOrm({ type: "mysql", url }) },
  { name: "TypeORM", dialect: "sqlite", open: (url) => openTypeOrm({ type: "better-sqlite3", database: sqlitePath(url) }) },
  { name: "Sequelize", dialect: "postgres", open: openSequelize },
  { name: "Sequelize", dialect: "mysql", open: openSequelize },
  { name: "pg in pipeline mode", dialect: "postgres", open: (url) => openPg({ connectionString: url, pipeline: true }) },
  {
    name: "mysql2 with pipelining",
    dialect: "mysql",
    open: (url) => openMysql2(mysql.createPool({ uri: url, pipelining: true }).promise()),
  },
  { name: "Knex", dialect: "postgres", open: (url) => openKnex({ client: "pg", connection: url }) },
  { name: "Knex", dialect: "mysql", open: (url) => openKnex({ client: "mysql2", connection: url }) },
  {
    name: "Knex",
    dialect: "sqlite",
    open: (url) => openKnex({ client: "better-sqlite3", connection: { filename: sqlitePath(url) }, useNullAsDefault: true }),
  },
  {
    name: "Kysely",
    dialect: "postgres",
    open: (url) => openKysely(new kysely.PostgresDialect({ pool: new pg.Pool({ connectionString: url }) })),
  },
  { name: "Kysely", dialect: "mysql", open: (url) => openKysely(new kysely.MysqlDialect({ pool: mysql.createPool(url) })) },
  {
    name: "Kysely",
    dialect: "sqlite",
    open: (url) => openKysely(new kysely.SqliteDialect({ database: new Sqlite(sqlitePath(url)) })),
  },
  {
    name: "Drizzle with pg",
    dialect: "postgres",
    open(url) {
      const db = drizzlePg(url);
      return client(db, {
        transaction: (work) => db.transaction(async (tx) => work(tx)),
        execute: (tx, sql) => tx.execute(sql),
        commits: [(tx) => tx.execute("COMMIT")],
        builders: [async (tx, late) => tx.insert(pgEffects).values({ id: await late() })],
        close: () => db.$client.end(),
      });
    },
  },
  {
    name: "Drizzle with Postgres.js",
    dialect: "postgres",
    open(url) {
      const db = drizzlePostgresJs(postgres(url, { onnotice() {} }));
      return client(db, {
        transaction: (work) => db.transaction(async (tx) => work(tx)),
        execute: (tx, sql) => tx.execute(sql),
        builders: [async (tx, late) => tx.insert(pgEffects).values({ id: await late() })],
        refusesAfterEnd: isPostgresJs3,
        close: () => db.$client.end(END),
      });
    },
  },
  {
    name: "Drizzle",
    dialect: "mysql",
    open(url) {
      const pool = mysql.createPool(url);
      const db = drizzleMysql(pool);
      return client(db, {
        transaction: (work) => db.transaction(async (tx) => work(tx)),
        execute: (tx, sql) => tx.execute(sql),
        commits: [(tx) => tx.execute("COMMIT")],
        builders: [async (tx, late) => tx.insert(mysqlEffects).values({ id: await late() })],
        close: () => pool.promise().end(),
      });
    },
  },
  {
    name: "Drizzle",
    dialect: "sqlite",
    open(url) {
      const db = drizzleSqlite(sqlitePath(url));
      return client(db, {
        sync: true,
        transaction: (work) => db.transaction(work),
        execute: (tx, sql) => tx.run(drizzleSql.raw(sql)),
        close: () => db.$client.close(),
      });
    },
  },
  {
    name: "Prisma",
    dialect: "postgres",
    open: (url) => openPrisma(new PrismaPostgres({ adapter: new PrismaPg({ connectionString: url }) })),
  },
  {
    name: "Prisma",
    dialect: "mysql",
    open(url) {
      const { hostname: host, port, username: user, password, pathname } = new URL(url);
      const config = { host, port: Number(port), user, password, database: pathname.slice(1), connectTimeout: 60_000 };
      const db = new PrismaMysql({ adapter: new PrismaMariaDb(config) });
      return openPrisma(db as unknown as PrismaPostgres);
    },
  },
  {
    name: "Prisma with an extension",
    dialect: "sqlite",
    open(url) {
      const adapter = new PrismaBetterSqlite3({ url: sqlitePath(url) });
      const db = new PrismaSqlite({ adapter }).$extends({ name: "audit" });
      return client(db, {
        transaction: (work) => db.$transaction(async (tx) => work(tx), PATIENT),
        execute: (tx, sql) => tx.$executeRawUnsafe(sql),
        close: () => db.$disconnect(),
      });
    },
  },
  {
    name: "Postgres.js",
    dialect: "postgres",
    open(url) {
      const db = postgres(url, { onnotice() {}, transform: postgres.camel });
      return client(db, {
        transaction: (work) => db.begin(async (tx) => work(tx)),
        execute: (tx, sql) => tx.unsafe(sql),
        builders: [
          (tx, late) => lazily(tx`INSERT INTO effects (id) VALUES ('late')`, late),
          (tx, late) => tx.savepoint((inner) => lazily(inner.unsafe(INSERT), late)),
        ],
        refusesAfterEnd: isPostgresJs3,
        close: () => db.end(END),
      });
    },
  },
  {
    name: "mysql2 with callbacks and Latin-1",
    dialect: "mysql",
    open(url) {
      const pool = mysql.createPool({ uri: url, charset: "latin1" });
      return client(pool, {
        async transaction(work) {
          const tx = await pool.promise().getConnection();
          await tx.beginTransaction();
          await Promise.resolve(tx)
            .then(work)
            .then(() => tx.commit())
            .finally(() => tx.rollback().then(() => tx.release()));
        },
        execute: (tx, sql) => tx.query(sql),
        commits: [(tx) => tx.commit()],
        close: () => pool.promise().end(),
      });
    },
  },
];
