// Translates a driver's TLS options to parameters of the relay's URL.

import type { Dialect } from "../drivers/driver.js";
import { rootsFile } from "./roots.js";

export type Parameters = Record<string, unknown>;

/** An empty value, which overrides the URL's own and the environment's. An empty string is left out instead. */
export const CLEARED = Symbol("cleared");

/** With any other, such as a client's key, the relay's TLS could be weaker. */
const TRANSLATED = ["ca", "rejectUnauthorized", "require", "verifyIdentity", "minVersion", "maxVersion"];
const VERSIONS = ["TLSv1.2", "TLSv1.3"];
/** pg ignores any other value of PGSSLMODE. */
const VERIFYING_MODES = ["prefer", "require", "verify-ca", "verify-full"];

/** Returns undefined if no parameters can say it. `query` is that of pg's connection string. */
export function postgresTls(given: unknown, query: URLSearchParams, host: unknown): Parameters | undefined {
  const ssl = sslOfQuery(query) ?? given ?? sslOfEnvironment();
  // The relay would follow the variable, which the driver has overridden or ignored.
  if (!ssl) return !query.has("sslmode") && (process.env["PGSSLMODE"] || "disable") !== "disable" ? { sslmode: "prefer" } : {};
  if (untranslatable(ssl, host).length > 0) return undefined;

  const options = ssl === "no-verify" ? { rejectUnauthorized: false } : Object(ssl);
  const versions = { ssl_min_protocol_version: options.minVersion, ssl_max_protocol_version: options.maxVersion };
  const verifies = "rejectUnauthorized" in options ? options.rejectUnauthorized !== false : process.env["NODE_TLS_REJECT_UNAUTHORIZED"] !== "0";
  if (!verifies) {
    // With a root file, the relay would verify even in this mode.
    const hasRoots = query.has("sslrootcert") || process.env["PGSSLROOTCERT"];
    const sslmode = query.get("sslmode") === "require" ? undefined : "require";
    return { ...versions, sslmode, sslrootcert: hasRoots ? CLEARED : undefined };
  }

  const sslrootcert = query.get("sslrootcert") || rootsFile(options.ca);
  // On a read-only disk, the system's roots can serve a URL that is written for libpq.
  if (!sslrootcert && !isLikeLibpq(query)) return undefined;
  return { ...versions, sslmode: options.checkServerIdentity ? "verify-ca" : "verify-full", sslrootcert };
}

/** A connection string that says anything about TLS replaces the whole option `ssl`. */
function sslOfQuery(query: URLSearchParams): unknown {
  const mode = query.get("sslmode");
  if (mode === "disable") return false;

  if (isLikeLibpq(query)) {
    if (mode === "prefer" || (mode === "require" && !query.get("sslrootcert"))) return "no-verify";
    return mode === "require" || mode === "verify-ca" ? { checkServerIdentity: () => {} } : true;
  }

  if (mode) return mode;
  if (["sslrootcert", "sslcert", "sslkey"].some((name) => query.get(name))) return true;

  const ssl = query.get("ssl");
  if (ssl === null && query.get("sslnegotiation") === "direct") return true;
  return ssl === "0" || ssl === "false" ? false : ssl;
}

function isLikeLibpq(query: URLSearchParams): boolean {
  return query.get("uselibpqcompat") === "true" && query.has("sslmode");
}

function sslOfEnvironment(): unknown {
  const mode = process.env["PGSSLMODE"] ?? "";
  return mode === "no-verify" ? mode : VERIFYING_MODES.includes(mode);
}

/** Returns undefined if no parameters can say it. */
export function mysqlTls(ssl: unknown, host: unknown): Parameters | undefined {
  if (!ssl) return {};
  if (untranslatable(ssl, host).length > 0) return undefined;

  const { ca, rejectUnauthorized, verifyIdentity, minVersion = VERSIONS[0], maxVersion = VERSIONS[1] } = Object(ssl);
  const allowed = VERSIONS.filter((version) => version >= minVersion && version <= maxVersion);
  // If none is left, the relay's refusal names the parameter.
  const versions = allowed.length === VERSIONS.length ? {} : { "tls-version": allowed[0] ?? maxVersion };
  if (rejectUnauthorized === false) return { ...versions, "ssl-mode": "required" };

  const roots = rootsFile(ca);
  if (!roots) return undefined;
  // Anyone can get a certificate from the default roots, so with them the relay checks the name even if mysql2 does not.
  return { ...versions, "ssl-mode": verifyIdentity || !ca ? "verify_identity" : "verify_ca", "ssl-ca": roots };
}

/** For options that the relay cannot follow: the `sslmode` that checks as much as they do. */
export function tlsMode(ssl: unknown, dialect: Dialect): string | undefined {
  if (!ssl) return undefined;

  const { ca, rejectUnauthorized, verifyIdentity, checkServerIdentity, servername } = Object(ssl);
  if (rejectUnauthorized === false) return "require";

  const checksHost = dialect === "postgres" ? !checkServerIdentity && !servername : verifyIdentity;
  return checksHost || !ca ? "verify-full" : "verify-ca";
}

/** Returns the names of the options that the relay cannot follow. */
export function untranslatable(ssl: unknown, host: unknown): string[] {
  if (!ssl || typeof ssl !== "object") return [];

  // pg makes `key` non-enumerable.
  return Object.getOwnPropertyNames(ssl).filter((name) => {
    const value: unknown = Reflect.get(ssl, name);
    if (!value || TRANSLATED.includes(name)) return false;
    if (name === "servername") return value !== host;
    return name !== "checkServerIdentity" || !isEmptyFunction(value);
  });
}

/** This is how drivers express `sslmode=verify-ca`. */
function isEmptyFunction(value: unknown): boolean {
  return /^(\w+\(\)\{\}|\(\)=>(\{\}|undefined|void0))$/.test(String(value).replace(/\s/g, ""));
}
