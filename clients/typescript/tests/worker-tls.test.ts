// Without `store`, the relay connects exactly where the driver does.
// The exception is mysql2 with the default roots, where the relay always checks the name. worker-calls.test.ts has that.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import * as tls from "node:tls";
import { inspect } from "node:util";
import mysql from "mysql2/promise";
import pg from "pg";
import { type Connection, Worker } from "sendoff";
import { sent } from "sendoff/testing";
import { type Server, startServer } from "./server.ts";
import { binary, cli, isFull, until } from "./support.ts";
import { recordingLogger } from "./worker-support.ts";

process.env["SENDOFF_LOG_LEVEL"] = "warn";
const FULL = { skip: !isFull && "runs in ./test full" };

interface Setting {
  query?: string;
  ssl?: unknown;
  /** For `pg.defaults.ssl`. */
  defaultSsl?: object;
  env?: Record<string, string>;
  /** Makes the server's authority one of Node.js's default roots. */
  isTrusted?: true;
}

/** A driver's name, how to open its pool, and the settings to try. */
type Table = [string, (url: string, options: object) => Promise<[Connection, () => unknown]>, Setting[]][];

function openssl({ folder }: Server, words: string): void {
  const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes ${words}`;
  execFileSync("openssl", request.split(" "), { cwd: folder, uid: statSync(folder).uid, stdio: "ignore" });
}

function authority(db: Server, name: string): { path: string; ca: Buffer } {
  openssl(db, `-keyout ${name}.key -out ${name}.crt -subj /CN=${name}`);
  const path = join(db.folder, `${name}.crt`);
  return { path, ca: readFileSync(path) };
}

async function relayError(pool: Connection): Promise<unknown> {
  const { logger, lines } = recordingLogger();
  const worker = new Worker(pool, { binary, logger }).subscribe("s", "t", () => {});
  const firstError = (): unknown => lines.find((line) => line["error"])?.["error"];

  const starting = worker.start().catch((error: unknown) => lines.push({ error }));
  await until("the relay has tried to connect", () => worker.isReady || Boolean(firstError()), 10);
  const error = worker.isReady ? undefined : firstError();
  await Promise.all([worker.stop({ timeoutMs: 0 }), starting]);
  return error;
}

/** Returns the errors of the driver and of the relay. */
async function tryBoth(db: Server, open: Table[number][1], { query, ssl, defaultSsl, env = {}, isTrusted }: Setting): Promise<unknown[]> {
  const url = db.url.replace("127.0.0.1", "localhost") + (query ? `?${query}` : "");
  const usual = process.env;
  process.env = { ...usual, ...env };
  pg.defaults.ssl = defaultSsl ?? false;
  tls.setDefaultCACertificates([readFileSync(join(db.folder, isTrusted ? "own.crt" : "other.crt"))]);

  // Drivers change the object that they are given.
  const [pool, close] = await open(url, ssl === undefined ? {} : { ssl: typeof ssl === "object" ? { ...ssl } : ssl });
  try {
    return [await Promise.resolve(sent(pool)).then(() => undefined, String), await relayError(pool)];
  } finally {
    process.env = usual;
    pg.defaults.ssl = false;
    await close();
  }
}

/** Tries the table on a server without TLS, with a certificate for its name, and with one for another name. */
async function compare(t: TestContext, db: Server, table: Table, tlsFlags: string[]): Promise<void> {
  await cli("migrate", "--store", db.url);

  for (const name of [undefined, "localhost", "elsewhere.invalid"]) {
    if (name) {
      const extensions = `-addext subjectAltName=DNS:${name} -addext basicConstraints=CA:FALSE`;
      openssl(db, `-CA own.crt -CAkey own.key -keyout data/server.key -out data/server.crt -subj /CN=${name} ${extensions}`);
      await db.restart(tlsFlags);
    }

    for (const [driver, open, settings] of table) {
      await t.test(`${driver}, ${name ? `a certificate for ${name}` : "no TLS"}`, async () => {
        const differences: string[] = [];
        let connected = 0;
        for (const setting of settings) {
          const [ofDriver, ofRelay] = await tryBoth(db, open, setting);
          if (!ofDriver) connected++;
          if (Boolean(ofDriver) === Boolean(ofRelay)) continue;
          differences.push(`${inspect(setting, { breakLength: Infinity })}: the driver gives ${ofDriver}, and the relay ${ofRelay}`);
        }

        assert.ok(differences.length === 0, differences.join("\n"));
        assert.ok(connected > 0 && connected < settings.length, `${connected} settings connect`);
      });
    }
  }
}

function queries(...texts: string[]): Setting[] {
  return texts.map((query) => ({ query }));
}

function sslOptions(...values: unknown[]): Setting[] {
  return values.map((ssl) => ({ ssl }));
}

async function openKnex(client: string, connection: string | object): Promise<[Connection, () => unknown]> {
  const db = (await import("knex")).default({ client, connection, log: { warn() {} } });
  return [db, () => db.destroy()];
}

async function openSequelize(url: string, dialectOptions: object): Promise<[Connection, () => unknown]> {
  const db = new (await import("sequelize")).Sequelize(url, { dialectOptions, logging: false });
  return [db, () => db.close()];
}

test("PostgreSQL", FULL, async (t) => {
  const db = await startServer("postgres");
  t.after(db.drop);
  const { path: own, ca } = authority(db, "own");
  const other = authority(db, "other");

  const urls = queries("", "sslmode=require", "sslmode=no-verify", `sslmode=verify-ca&sslrootcert=${own}`, `sslmode=verify-full&sslrootcert=${other.path}`);
  const basic = [...urls, ...sslOptions({ ca }, { rejectUnauthorized: false })];
  const detailed: Setting[] = [
    ...basic,
    ...queries("sslmode=disable", "sslmode=prefer", "ssl=true", `sslrootcert=${own}`, `sslmode=no-verify&sslrootcert=${other.path}`),
    ...sslOptions("no-verify", { ca: [other.ca, ca] }, { rejectUnauthorized: null }, { ca, servername: "localhost" }),
    ...sslOptions({ ca, minVersion: "TLSv1.2" }, { ca, minVersion: "TLSv1.3" }, { ca, checkServerIdentity: () => undefined }),
    { ssl: true, isTrusted: true },
    { ssl: { ca: "" }, isTrusted: true },
    { query: "sslmode=require", ssl: { ca } },
    ...["allow", "require", "no-verify"].map((PGSSLMODE) => ({ env: { PGSSLMODE } })),
    { ssl: false, env: { PGSSLMODE: "verify-full" } },
    { ssl: { rejectUnauthorized: false }, env: { PGSSLROOTCERT: other.path } },
    ...[true, { rejectUnauthorized: true }].map((ssl) => ({ ssl, env: { NODE_TLS_REJECT_UNAUTHORIZED: "0" } })),
  ];
  const likeLibpq = ["prefer", "require", "no-verify", `require&sslrootcert=${other.path}`, `verify-ca&sslrootcert=${own}`, "verify-full"]
    .map((mode): Setting => ({ query: `uselibpqcompat=true&sslmode=${mode}`, isTrusted: true }));

  await compare(t, db, [
    ["pg", async (connectionString, options) => {
      const pool = new pg.Pool({ connectionString, ...options });
      return [pool, () => pool.end()];
    }, [...detailed, ...likeLibpq, { defaultSsl: { ca } }, ...queries("ssl=0", "ssl=no-verify")]],
    ["Postgres.js", async (url, options) => {
      const sql = (await import("postgres")).default(url, options);
      return [sql, () => sql.end({ timeout: 0 })];
    }, [...detailed, ...queries("require_auth=md5", "channel_binding=require&sslmode=prefer")]],
    ["Prisma", async (connectionString, options) => {
      const adapter = new (await import("@prisma/adapter-pg")).PrismaPg({ connectionString, ...options });
      const prisma = new (await import("./generated/postgresql/client.ts")).PrismaClient({ adapter });
      return [prisma, () => prisma.$disconnect()];
    }, basic],
    ["Knex", (url) => openKnex("pg", url), [...urls, { defaultSsl: { ca } }]],
    ["Sequelize", openSequelize, [...basic, { defaultSsl: { ca } }]],
  ], ["--ssl=on", "--ssl-max-protocol-version=TLSv1.2"]);
});

test("MySQL", FULL, async (t) => {
  const db = await startServer("mysql");
  t.after(db.drop);
  await db.restart(["--skip-ssl"]);
  const { ca } = authority(db, "own");
  const other = authority(db, "other");

  const basic = [
    ...queries("", "ssl={}", 'ssl={"rejectUnauthorized":false}', `ssl=${encodeURIComponent(JSON.stringify({ ca: String(ca) }))}`),
    ...sslOptions({ ca }, { ca, verifyIdentity: true }),
    { ssl: "Amazon RDS", isTrusted: true } as const,
  ];
  const detailed: Setting[] = [
    ...basic,
    ...sslOptions({ ca: other.ca }, { ca: other.ca, rejectUnauthorized: false }, { ca, minVersion: "TLSv1.2" }, { ca, minVersion: "TLSv1.3" }),
    // mysql2 keeps a TLS context for each set of options, with the default roots of its time.
    { ssl: { maxVersion: "TLSv1.2", verifyIdentity: true }, isTrusted: true },
    { ssl: {}, env: { NODE_TLS_REJECT_UNAUTHORIZED: "0" } },
  ];

  await compare(t, db, [
    ["mysql2", async (uri, options) => {
      const pool = mysql.createPool({ uri, ...options });
      return [pool, () => pool.end()];
    }, detailed],
    ["Knex", (uri, options) => openKnex("mysql2", { uri, ...options }), basic],
    ["Sequelize", openSequelize, basic],
  ], ["--ssl-cert=server.crt", "--ssl-key=server.key", "--tls-version=TLSv1.2"]);
});
