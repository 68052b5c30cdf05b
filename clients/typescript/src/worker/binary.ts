// Finds the `sendoff` binary and checks that it has the worker protocol.

import { execFile } from "node:child_process";
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { promisify } from "node:util";
import { invalid, SendoffError } from "../errors.js";
import type { Binary } from "./program.js";
import { hasNewOptions, newestFeature, type Subscriber } from "./subscriber.js";

export async function findBinary(given: string | undefined, subscribers: Subscriber[]): Promise<Binary> {
  const feature = newestFeature(subscribers);
  const versionMin = feature?.version ?? (subscribers.some(hasNewOptions) ? "0.1.4" : "0.1.3");
  const advice = `install sendoff-cli ${versionMin} or later from its tarballs (it is not on npm), or set SENDOFF_BINARY`;
  // Some package managers install both of Linux's. The static one runs with any C library.
  const binary = given ?? (process.env["SENDOFF_BINARY"] || packaged(`${process.platform}musl`) || packaged(process.platform) || "sendoff");
  const name = JSON.stringify(binary);
  const { stdout } = await promisify(execFile)(binary, ["--version"], { timeout: 30_000 }).catch((error: { code: unknown }) => {
    if (binary === "sendoff" && !isPackaged()) {
      throw new SendoffError("binary", `a worker needs the sendoff binary, and there is none for ${process.platform} on ${process.arch}`);
    }
    const what = error.code === "ENOENT" ? "was not found" : `cannot be run (${String(error.code)})`;
    throw new SendoffError("binary", `the program ${name} ${what}; ${advice}`);
  });
  const version = /^sendoff (\d+\.\d+\.\d+)/.exec(stdout)?.[1];
  if (!version || version.localeCompare(versionMin, "en", { numeric: true }) < 0) {
    const found = `the program ${name} is ${version ? `version ${version}` : "not Sendoff"}`;
    if (!version || !feature) throw new SendoffError("binary", `${found}; ${advice}`);
    throw invalid(`subscriber "${feature.subscriber}" uses ${feature.option}, which needs sendoff ${versionMin} or later; ${found}`);
  }
  return { path: binary, protocol: feature?.protocol ?? (version === "0.1.3" ? 1 : 2) };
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
