// Hands the relay the certificates that the pool trusts, since a slim image has none.

import { existsSync, lstatSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import * as tls from "node:tls";

const folders = new Map<string, string>();

/** Returns the file's path, or undefined on a read-only disk. A deleted file is restored where a running relay expects it. */
export function rootsFile(ca: unknown): string | undefined {
  try {
    const extra = process.env["NODE_EXTRA_CA_CERTS"];
    const roots = [(ca || undefined) ?? tls.getCACertificates?.() ?? [...tls.rootCertificates, extra ? readFileSync(extra) : ""]].flat();
    const text = roots.map((root) => (ArrayBuffer.isView(root) ? new TextDecoder().decode(root as Uint8Array) : root)).join("\n");
    // Node.js was told to use OpenSSL's.
    if (!text) return undefined;

    const file = join(folderFor(text), "roots.pem");
    if (!existsSync(file)) {
      // A full disk must not leave half a file.
      writeFileSync(`${file}.new`, text);
      renameSync(`${file}.new`, file);
    }
    return file;
  } catch {
    return undefined;
  }
}

function folderFor(text: string): string {
  const known = folders.get(text);
  if (known) {
    mkdirSync(known, { recursive: true, mode: 0o700 });
    // Another user may have taken the name since it was deleted.
    if (lstatSync(known).uid === process.geteuid?.()) return known;
  }

  const folder = mkdtempSync(join(tmpdir(), "sendoff-"));
  process.once("exit", () => rmSync(folder, { recursive: true, force: true }));
  folders.set(text, folder);
  return folder;
}
