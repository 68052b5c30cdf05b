// An application for the tests that kill processes. Its arguments are the store's URL and its subscribers' names.

import cluster from "node:cluster";
import { setTimeout } from "node:timers/promises";
import { type Dialect, Worker } from "sendoff";
import { drivers } from "./drivers.ts";
import { binary } from "./support.ts";
import { lastRelay } from "./worker-support.ts";

const [store, ...names] = process.argv.slice(2);

if (process.env["REPLICAS"] && cluster.isPrimary) {
  for (let n = 0; n < Number(process.env["REPLICAS"]); n++) cluster.fork();
} else {
  const dialect = store.split(":")[0] as Dialect;
  const client = await drivers.find((driver) => driver.dialect === dialect)!.open(store);
  const worker = new Worker(client.pool, { store, binary });
  for (const name of names) {
    worker.subscribe(name, "orders.>", (tx, { id, key, topic }) => {
      if (topic === "orders.exit") return setTimeout(1).then(() => process.exit());
      if (topic === "orders.interrupted") return process.kill(process.pid, "SIGINT") && new Promise(() => {});
      if (topic === "orders.fatal") {
        // As when a container is killed.
        lastRelay().kill("SIGKILL");
        process.kill(process.pid, "SIGKILL");
      }
      return client.execute(tx, `INSERT INTO effects (subscriber, id, k, pid) VALUES ('${name}', '${id}', '${key}', ${process.pid})`) as never;
    });
  }
  process.once("SIGINT", () => process.exit());
  await worker.start();
  process.once("SIGTERM", () => void worker.stop().then(client.close));
  console.log(String(lastRelay().pid));
}
