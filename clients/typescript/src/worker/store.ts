// Tells the relay how the pool connects. The relay drops the parameters that only the driver knows.

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import * as tls from "node:tls";
import type { Connection } from "../connection.js";
import { type Address, addressOf } from "../drivers/address.js";
import type { Dialect } from "../drivers/driver.js";
import { query, run } from "../operation.js";

type Parameters = Record<string, unknown>;

/** With any other, such as a client's key or a check of its own, the relay's TLS could be weaker. */
const TLS_OPTIONS = ["ca", "rejectUnauthorized", "require", "verifyIdentity"];

export async function storeVariables(database: Connection, dialect: Dialect, given: string | undefined): Promise<NodeJS.ProcessEnv> {
  if (dialect === "sqlite") {
    const [main] = given ? [] : await run(database, () => query("SELECT file FROM pragma_database_list WHERE name = 'main'"));
    return main?.["file"] ? { SENDOFF_POOL_URL: `sqlite:${String(main["file"])}` } : {};
  }
  const address = addressOf(database);
  if (!address) return {};
  if (["user", "password", "stream"].some((name) => typeof address[name] === "function")) return {};
  const url = dialect === "postgres" ? postgresUrl(address) : mysqlUrl(address);
  return url ? { SENDOFF_POOL_URL: url } : {};
}

function postgresUrl({ connectionString, host, port, user, password, database, options, ssl }: Address): string | undefined {
  const fields = { host: host || process.env["PGHOST"] || "localhost", port, user, dbname: database, password };
  const url = connectionString || withQuery("postgres://", fields);
  const own = new URLSearchParams(url.split("?")[1]);
  const usual = { options: own.has("options") ? undefined : options };
  if (own.get("uselibpqcompat") === "true" && own.has("sslmode")) return withQuery(url, usual);
  const hasFiles = own.has("sslrootcert") || own.has("sslcert");
  const asked = own.get("sslmode") ?? (hasFiles || own.get("ssl")) ?? ssl ?? process.env["PGSSLMODE"];
  if (!asked || ["disable", "false", "0"].includes(asked as string)) return withQuery(url, usual);
  const { ca, rejectUnauthorized = asked !== "no-verify" } = Object(asked);
  if (!isTranslatable(asked)) return undefined;
  if (!rejectUnauthorized || process.env["NODE_TLS_REJECT_UNAUTHORIZED"] === "0") return withQuery(url, { ...usual, sslmode: "require" });
  const sslrootcert = own.get("sslrootcert") ?? rootsFile(ca);
  return sslrootcert && withQuery(url, { ...usual, sslmode: "verify-full", sslrootcert });
}

function mysqlUrl({ uri, host, port, user, password, database, socketPath, ssl }: Address): string | undefined {
  const [login, secret, name] = [user, password, database].map((part) => encodeURIComponent(String(part ?? "")));
  const server = String(host || "localhost").replace(/^[^[]*:.*/, "[$&]");
  const url = String(uri ?? withQuery(`mysql://${login}${secret && `:${secret}`}@${server}:${Number(port || 3306)}/${name}`, { socket: socketPath }));
  if (!ssl) return url;
  const { ca, rejectUnauthorized = true, verifyIdentity } = Object(ssl);
  if (!isTranslatable(ssl)) return undefined;
  if (!rejectUnauthorized) return withQuery(url, { "ssl-mode": "required" });
  const roots = rootsFile(ca);
  return roots && withQuery(url, { "ssl-mode": ca && !verifyIdentity ? "verify_ca" : "verify_identity", "ssl-ca": roots });
}

/** pg makes `key` non-enumerable. */
function isTranslatable(ssl: unknown): boolean {
  return typeof ssl !== "object" || Object.getOwnPropertyNames(ssl).every((name) => TLS_OPTIONS.includes(name) || !Object(ssl)[name]);
}

/** A later parameter replaces an earlier one. */
function withQuery(url: string, parameters: Parameters): string {
  const pairs = Object.entries(parameters).filter(([, value]) => value).map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`);
  return pairs.length === 0 ? url : `${url.replace(/[?&]$/, "")}${/\?./.test(url) ? "&" : "?"}${pairs.join("&")}`;
}

const files = new Map<string, string>();

/** Writes the certificates that the pool trusts, since a slim image has none. Returns undefined on a read-only disk. */
function rootsFile(ca: unknown): string | undefined {
  try {
    const extra = process.env["NODE_EXTRA_CA_CERTS"];
    const text = [ca ?? tls.getCACertificates?.() ?? [...tls.rootCertificates, extra ? readFileSync(extra) : ""]].flat().join("\n");
    // Node.js was told to use OpenSSL's.
    if (!text) return undefined;
    if (!files.has(text)) {
      const folder = mkdtempSync(join(tmpdir(), "sendoff-"));
      process.once("exit", () => rmSync(folder, { recursive: true, force: true }));
      writeFileSync(join(folder, "roots.pem"), text);
      files.set(text, join(folder, "roots.pem"));
    }
    return files.get(text);
  } catch {
    return undefined;
  }
}
