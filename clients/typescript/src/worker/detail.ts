// The whole text of an error and its causes. It may quote the payload, so only those who may see bodies get it.

import { stripVTControlCharacters } from "node:util";
import { Reject } from "../errors.js";

const ERRORS_MAX = 16;
/** The relay keeps 8 KiB. The rest is for line feeds and the last line. */
const BYTES_MAX = 8000;
const GAP = " [...] ";

/** Reads only known properties, because others may hold credentials, as those of an axios error do. */
export function detail(thrown: unknown): string {
  const texts = new Map<unknown, Buffer>();
  function visit(error: unknown, label: string): void {
    if (texts.has(error) || texts.size > ERRORS_MAX) return;
    texts.set(error, Buffer.from(label + (orUndefined(() => whole(error)) ?? "a value that cannot be read")));
    // Sequelize has `original`.
    const cause: unknown = orUndefined(() => Object(error).cause ?? (error instanceof Error ? Object(error).original : undefined));
    if (cause !== undefined && cause !== null) visit(cause, "caused by ");
    orUndefined(() => Object(error).errors?.slice(0, ERRORS_MAX).forEach((member: unknown) => visit(member, "includes ")));
    orUndefined(() => error instanceof Reject && Object(error).issues?.forEach((issue: unknown) => visit(issue, "at ")));
  }
  visit(thrown, "");
  return fit([...texts.values()].slice(0, ERRORS_MAX)) + (texts.size > ERRORS_MAX ? "\nand more errors" : "");
}

function whole(error: unknown): string {
  if (error !== Object(error)) return String(error);
  const [name, message, code] = ["name", "message", "code"].map((key) => {
    const value: unknown = orUndefined(() => Object(error)[key]);
    return typeof value === "string" || typeof value === "number" ? stripVTControlCharacters(String(value)).trim() : "";
  });
  return (name || "Object") + (code ? ` [${code}]` : "") + (message ? `: ${message}` : "");
}

/** Long texts share the room that short ones leave. They lose their middle, because the reason may come last. */
function fit(texts: Buffer[]): string {
  let [room, share] = [BYTES_MAX, 0];
  for (const [index, size] of texts.map((text) => text.length).toSorted((a, b) => a - b).entries()) {
    share = Math.floor(room / (texts.length - index));
    if (size > share) break;
    room -= size;
  }
  const half = Math.floor((share - GAP.length) / 2);
  const part = (bytes: Buffer): string => String(bytes).replace(/^\ufffd+|\ufffd$/g, "");
  return texts.map((text) => (text.length > share ? part(text.subarray(0, half)) + GAP + part(text.subarray(-half)) : text)).join("\n");
}

/** A getter may throw. */
function orUndefined<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
