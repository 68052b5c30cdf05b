// Tells the relay how the pool connects. The relay drops the parameters that only the driver knows.

import { within } from "../abort.js";
import type { Connection } from "../connection.js";
import { type Address, currentAddress, serverOf } from "../drivers/address.js";
import type { Dialect } from "../drivers/driver.js";
import { parsePgUrl } from "../drivers/pg-url.js";
import { SendoffError } from "../errors.js";
import { query, run } from "../operation.js";
import { CLEARED, mysqlTls, type Parameters, postgresTls, tlsMode, untranslatable } from "./tls.js";

const PASSWORD_MS = 10_000;

export interface PoolSettings {
  /** With the current login. It is missing if a URL cannot say how the pool connects. */
  url?: string | undefined;
  /** How much such a pool checks the server's certificate, as an `sslmode`. */
  tlsMode?: string | undefined;
}

export async function poolSettings(database: Connection, dialect: Dialect): Promise<PoolSettings> {
  if (dialect === "sqlite") {
    const [main] = await run(database, () => query("SELECT file FROM pragma_database_list WHERE name = 'main'"));
    return main?.["file"] ? { url: `sqlite:${String(main["file"])}` } : {};
  }
  const address = await within(PASSWORD_MS, currentAddress(database));
  if (!address || address["stream"]) return {};

  const url = dialect === "postgres" ? postgresUrl(address) : mysqlUrl(address);
  return url ? { url } : { tlsMode: tlsMode(address["ssl"], dialect) };
}

/** If the relay asks for a store, adds the settings that kept the pool from having a URL. */
export async function explainMissingStore(error: unknown, database: Connection): Promise<unknown> {
  if (!(error instanceof SendoffError) || !error.message.includes("option `store`")) return error;

  const address = await within(PASSWORD_MS, currentAddress(database)).catch(() => undefined);
  const settings = untranslatable(address?.["ssl"], serverOf(database)?.host).map((name) => `ssl.${name}`);
  if (address?.["stream"]) settings.push("own streams");
  if (settings.length === 0) return error;

  return new SendoffError(error.code, `the relay cannot use the pool's ${settings.join(", ")}: ${error.message}`);
}

/** It only appends to a connection string, so that the relay can recognize a `store` with the same text. */
function postgresUrl(address: Address): string | undefined {
  const { connectionString, password, options, ssl, libpq } = address;
  const parsed = parsePgUrl(connectionString || "postgres://");
  if (!parsed) return undefined;
  const { query: own } = parsed;
  // To the driver, a + is a space.
  const spaced = Object.fromEntries([...own].filter(([, value]) => value.includes(" ")));
  const added: Parameters = { ...spaced, ...(connectionString ? withDefaults(parsed.fields) : { ...withDefaults(address), password }) };
  // The relay reads a repeated host or port as a list.
  for (const name of ["host", "port"]) if (own.has(name)) delete added[name];
  // The driver ignores PGHOSTADDR, which would send the relay elsewhere.
  if (process.env["PGHOSTADDR"] && !own.has("hostaddr")) added["hostaddr"] = CLEARED;
  if (!own.has("options")) added["options"] = options;

  const tls = postgresTls(ssl, own, connectionString ? parsed.fields.host : address["host"]);
  return tls && withQuery(parsed.url, { ...added, ...libpq, ...tls });
}

/** The relay has other defaults, such as a socket, and would also read PGSERVICE. */
function withDefaults({ host, port, user, database }: Address): Parameters {
  const { PGHOST, PGPORT, PGUSER, PGDATABASE, USER } = process.env;
  const login = user || PGUSER || USER;
  return { host: host || PGHOST || "localhost", port: port || PGPORT || 5432, user: login, dbname: database || PGDATABASE || login };
}

/** As in mysql2, a setting beside `uri` overrides it. */
function mysqlUrl({ uri, host, port, user, password, database, socketPath, ssl }: Address): string | undefined {
  const own = new URL(String(uri ?? "mysql://"));
  const [login, secret, name] = [[user, own.username], [password, own.password], [database, own.pathname.slice(1)]]
    .map(([given, escaped]) => (given ? encodeURIComponent(String(given)) : escaped));
  const server = String(host || own.hostname || "localhost").replace(/^[^[]*:.*/, "[$&]");
  const { socketPath: ownSocket, ssl: ownSsl, ...others } = Object.fromEntries(own.searchParams);
  const base = `mysql://${login}${secret && `:${secret}`}@${server}:${Number(port || own.port || 3306)}/${name}`;

  const tls = mysqlTls(ssl || jsonOrText(ownSsl), server);
  if (!tls && ssl) return undefined;
  // Without a translation, the relay follows the URL's own parameter or refuses it by name.
  return withQuery(base, { ...others, socket: socketPath || ownSocket, ...(tls ?? { ssl: ownSsl }) });
}

/** As mysql2 reads a parameter. */
function jsonOrText(text = ""): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

/** A later parameter replaces an earlier one. */
function withQuery(url: string, parameters: Parameters): string {
  const pairs = Object.entries(parameters)
    .filter(([, value]) => value)
    .map(([name, value]) => `${name}=${value === CLEARED ? "" : encodeURIComponent(String(value))}`);
  return pairs.length === 0 ? url : `${url.replace(/[?&]$/, "")}${/\?./.test(url) ? "&" : "?"}${pairs.join("&")}`;
}
