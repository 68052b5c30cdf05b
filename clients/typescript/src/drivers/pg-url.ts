// Reads a connection string as pg does, which differs from libpq and so from the relay.

export interface PgUrl {
  /** The string as a well-formed URL. */
  url: string;
  query: URLSearchParams;
  fields: Partial<Record<"host" | "port" | "user" | "database", string | null>>;
}

/** `URL` needs a host after a login. */
const NO_HOST = "@no-host.invalid/";

/** Returns undefined if the string is malformed. */
export function parsePgUrl(text: string): PgUrl | undefined {
  if (text.startsWith("/")) {
    const [host, database] = text.split(" ");
    return { url: "postgres://", query: new URLSearchParams(), fields: { host, database } };
  }
  try {
    const escaped = / |%[^a-f\d]|%[a-f\d][^a-f\d]/i.test(text) ? encodeURI(text).replace(/%25(\d\d)/g, "%$1") : text;
    const { href, protocol, hostname, port, username, pathname, searchParams: query } = new URL(URL.canParse(escaped) ? escaped : escaped.replace("@/", NO_HOST));
    const path = decodeURI(pathname);
    const isSocket = protocol === "socket:";
    const host = isSocket ? path : query.get("host") || (href.includes(NO_HOST) ? "" : decodeURIComponent(hostname).replace(/^\[|]$/g, ""));
    const user = query.get("user") || decodeURIComponent(username);
    const url = href.replace(NO_HOST, "@/").replace(/^(?!postgres(ql)?:)[^:]+:(\/\/)?/, "postgres://").replace(/#.*/, "");
    return { url, query, fields: { host, port: query.get("port") || port, user, database: isSocket ? query.get("db") : path.slice(1) } };
  } catch {
    return undefined;
  }
}
