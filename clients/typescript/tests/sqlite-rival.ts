// A thread that handles a delivery, and commits only after the test has begun to deliver it too.

import { parentPort, workerData } from "node:worker_threads";
import Sqlite from "better-sqlite3";
import { handler } from "sendoff";

const { path, headers, body, flag } = workerData;
const db = new Sqlite(path);
const receive = handler(db, { consumer: "test" }, (tx, { id }) => {
  tx.prepare("INSERT INTO effects VALUES (?)").run(id);
  parentPort?.postMessage("admitted");
  Atomics.wait(flag, 0, 0, 60_000);
  // SQLite does not show who waits for a lock, so give the other delivery time to get there.
  Atomics.wait(flag, 0, 1, 100);
});
process.exitCode = (await receive(headers, body)) === 204 ? 0 : 1;
db.close();
