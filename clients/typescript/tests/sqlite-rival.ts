// A thread that handles a delivery or migrates, and commits only after the test has begun to do the same.

import { parentPort, workerData } from "node:worker_threads";
import { handler, migrate } from "sendoff";
import { openSqlite } from "./sqlite.ts";

const { path, request, flag } = workerData;
const db = openSqlite(path);

function hold(): void {
  parentPort?.postMessage("locked");
  Atomics.wait(flag, 0, 0, 60_000);
  // SQLite does not show who waits for a lock, so give the test time to get there.
  Atomics.wait(flag, 0, 1, 100);
}

if (request) {
  const receive = handler(db, { consumer: "test" }, (tx, { id }) => {
    tx.prepare("INSERT INTO effects VALUES (?)").run(id);
    hold();
  });
  process.exitCode = (await receive(request[0], request[1])) === 204 ? 0 : 1;
} else {
  db.transaction(() => (migrate(db), hold()))();
}
db.close();
