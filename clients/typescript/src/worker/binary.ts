// Finds the `sendoff` binary.

import { createRequire } from "node:module";
import { resolve } from "node:path";
import { SendoffError } from "../errors.js";

const ADVICE = "install sendoff-cli of this client's version from its tarballs (it is not on npm), or set SENDOFF_BINARY";

/** What it takes to run the binary. */
export interface Program {
  binary: string;
  env: NodeJS.ProcessEnv;
}

export function findBinary(given: string | undefined): string {
  // Some package managers install both of Linux's. The static one runs with any C library.
  return given ?? (process.env["SENDOFF_BINARY"] || packaged(`${process.platform}musl`) || packaged(process.platform) || "sendoff");
}

/** Explains a child process's error if it means that the binary did not start. */
export function notStarted(binary: string, error: unknown): SendoffError | undefined {
  const { syscall, code } = error as NodeJS.ErrnoException;
  if (!syscall?.startsWith("spawn")) return undefined;

  if (binary === "sendoff" && !isPackaged()) {
    return new SendoffError("binary", `a worker needs the sendoff binary, and there is none for ${process.platform} on ${process.arch}`);
  }
  const what = code === "ENOENT" ? "was not found" : `cannot be run (${code})`;
  return new SendoffError("binary", `the program ${JSON.stringify(binary)} ${what}; ${ADVICE}`);
}

function isPackaged(): boolean {
  return ["linux", "darwin"].includes(process.platform) && ["x64", "arm64"].includes(process.arch);
}

/** Looks from the application's files, because a bundle does not know where this module was. */
function packaged(system: string): string | undefined {
  const name = `sendoff-cli-${system}-${process.arch}/sendoff`;
  for (const from of [resolve(process.argv[1] ?? "package.json"), resolve("package.json")]) {
    const find = createRequire(from).resolve;
    // pnpm and Yarn show a package only to those that depend on it.
    for (const attempt of [() => find(name), () => createRequire(find("sendoff-cli/package.json")).resolve(name)]) {
      try {
        return attempt();
      } catch {
        // Try the next place.
      }
    }
  }
  return undefined;
}
