// Verifies and decodes the requests of the relay and of `sendoff consume`.

import { timingSafeEqual } from "node:crypto";
import { types } from "node:util";
import { type Delivery, withJson } from "./delivery.js";
import { invalid, InvalidDelivery, InvalidInput } from "./errors.js";
import { parseSecrets, sign, webhookId } from "./signature.js";
import { checkName, checkText } from "./validate.js";

/** Node's header object, or the Fetch API's `Headers`. */
export type RequestHeaders = Readonly<Record<string, string | string[] | undefined>> | Iterable<[string, string]>;

export interface VerifyOptions {
  /** Default: the variable `SENDOFF_WEBHOOK_SECRETS`. A request must be signed with one of them. */
  secrets?: string | readonly string[] | undefined;
}

const TOLERANCE_S = 300;
const HEX_PREFIX = "sendoff-header-";

/** Checks a request's signature and age, and returns its message. The body must be exactly as it was received. */
export function verify(headers: RequestHeaders, body: Uint8Array | string, options: VerifyOptions = {}): Delivery {
  const keys = parseSecrets(options.secrets);
  if (typeof body !== "string" && !types.isUint8Array(body)) {
    throw invalid("the signature covers the raw body; pass its bytes, not the parsed value");
  }
  const bytes = Buffer.from(body);
  const fields = new Map<string, string>();
  for (const [name, value] of Symbol.iterator in headers ? headers : Object.entries(headers)) {
    if (value !== undefined) fields.set(name.toLowerCase(), String(value));
  }
  checkSignature(keys, fields, bytes);
  try {
    return decode(fields, bytes);
  } catch (error) {
    throw error instanceof InvalidInput ? corrupt(error.message) : error;
  }
}

function checkSignature(keys: Buffer[], fields: Map<string, string>, body: Buffer): void {
  const id = fields.get("webhook-id") ?? "";
  const timestamp = fields.get("webhook-timestamp") ?? "";
  const given = (fields.get("webhook-signature") ?? "").split(" ").map((text) => Buffer.from(text));
  const matches = keys.some((key) => {
    const expected = Buffer.from(sign(key, id, timestamp, body));
    return given.some((signature) => signature.length === expected.length && timingSafeEqual(signature, expected));
  });
  if (!matches) throw new InvalidDelivery("signature", "the request is not signed with any of the secrets");
  if (!/^\d+$/.test(timestamp) || Math.abs(Math.floor(Date.now() / 1000) - Number(timestamp)) > TOLERANCE_S) {
    throw new InvalidDelivery("signature", `the request's timestamp is more than ${TOLERANCE_S} s from this clock`);
  }
}

function decode(fields: Map<string, string>, body: Buffer): Delivery {
  const list = (name: string): string[] => (fields.get(name) ?? "").split(" ").filter(Boolean);
  const encoded = new Set(list("sendoff-encoded"));
  function field(name: string): string {
    const value = fields.get(name);
    if (value === undefined) throw corrupt(`the header ${name} is missing`);
    if (/[^\t -~]/.test(value)) throw corrupt(`the header ${name} is not ASCII`);
    return encoded.has(name) ? percentDecode(name, value) : value;
  }

  const headers = list("sendoff-headers").map((name): [string, string] => [name, field(name.toLowerCase())]);
  for (const name of fields.keys()) {
    if (!name.startsWith(HEX_PREFIX)) continue;
    const digits = name.slice(HEX_PREFIX.length);
    if (!/^([0-9a-f]{2})+$/.test(digits)) throw corrupt(`cannot decode the header ${name}`);
    headers.push([percentDecode(name, digits.replace(/../g, "%$&")), field(name)]);
  }

  const id = checkName("the id", field("sendoff-id"));
  const source = checkName("the source", field("sendoff-source"));
  // This extends the signature to the two names by which the inbox deduplicates.
  if (fields.get("webhook-id") !== webhookId(source, id)) throw corrupt("webhook-id does not match the source and id");
  return withJson({
    id,
    source,
    topic: checkName("the topic", field("sendoff-topic")),
    key: fields.has("sendoff-key") ? checkText("the key", field("sendoff-key"), 1024) : null,
    headers: Object.fromEntries(headers),
    body,
  });
}

function percentDecode(name: string, text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw corrupt(`cannot decode the header ${name}`);
  }
}

function corrupt(message: string): InvalidDelivery {
  return new InvalidDelivery("corrupt", message);
}
