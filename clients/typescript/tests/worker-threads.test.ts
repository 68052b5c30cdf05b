// A worker whose module is loaded again on a thread.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { drivers } from "./drivers.ts";
import { shop } from "./worker-support.ts";

const APPLICATION = fileURLToPath(new URL("threads-app.ts", import.meta.url));

test("a thread that imports the application starts no second worker", async (t) => {
  const { db } = await shop(t, drivers[0]);
  const { stdout } = await promisify(execFile)(process.execPath, ["--no-warnings", APPLICATION, db.url]);

  assert.equal(stdout, "main true\nthread false\n");
});
