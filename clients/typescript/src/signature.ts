// Secrets and signatures of Standard Webhooks.

import { createHmac } from "node:crypto";
import { invalid } from "./errors.js";

const SECRETS_MAX = 8;

/** Decodes secrets that are listed or separated by white space or commas. */
export function parseSecrets(secrets: string | readonly string[] = process.env["SENDOFF_WEBHOOK_SECRETS"] ?? ""): Buffer[] {
  const advice = "generate one with: echo whsec_$(head -c 32 /dev/urandom | base64)";
  const texts = String(secrets).split(/[\s,]+/).filter(Boolean);
  if (texts.length === 0) throw invalid(`no webhook secret was given or set in SENDOFF_WEBHOOK_SECRETS; ${advice}`);
  if (texts.length > SECRETS_MAX) throw invalid(`${texts.length} secrets were given, the limit is ${SECRETS_MAX}`);
  return texts.map((text, index) => {
    const key = Buffer.from(text.slice("whsec_".length), "base64");
    if (text !== `whsec_${key.toString("base64")}` || key.length < 24 || key.length > 64) {
      throw invalid(`secret ${index + 1} is not whsec_ followed by 24 to 64 bytes in padded Base64; ${advice}`);
    }
    return key;
  });
}

export function sign(key: Buffer, id: string, timestamp: string, body: Buffer): string {
  return `v1,${createHmac("sha256", key).update(`${id}.${timestamp}.`).update(body).digest("base64")}`;
}

/** Returns the `webhook-id` of a message. */
export function webhookId(source: string, id: string): string {
  const escaped = source.replaceAll("%", "%25").replaceAll("/", "%2F");
  return `${escaped}/${id}`.replace(/[^\w~/:-]+/g, (text) =>
    Buffer.from(text).toString("hex").toUpperCase().replace(/../g, "%$&"),
  );
}
