// A worker whose module is loaded again on a thread.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { drivers } from "./drivers.ts";
import { shop } from "./worker-support.ts";

const APPLICATION = fileURLToPath(new URL("threads-app.ts", import.meta.url));

for (const [name, order, expected] of [
  ["a thread that imports the application starts no second worker", "worker first", "main true\nthread false\n"],
  ["a thread that is older than the worker starts no second one", "thread first", "main true\nthread false\n"],
  ["a worker that only a thread runs starts there", "thread only", "main false\nthread true\n"],
]) {
  test(name, async (t) => {
    const { db } = await shop(t, drivers[0]);
    const { stdout } = await promisify(execFile)(process.execPath, ["--no-warnings", APPLICATION, db.url, order]);

    assert.equal(stdout, expected);
  });
}
