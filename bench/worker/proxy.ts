// Forwards a free loopback port to the port in its argument, about a millisecond late in each direction.

import { type AddressInfo, connect, createServer, type Socket } from "node:net";

/** The least delay. Timers round it up to about a millisecond. */
const DELAY_MS = 0.5;

function forward(from: Socket, to: Socket): void {
  let queue = Promise.resolve();
  const later = (act: () => void): void => {
    const dueAt = performance.now() + DELAY_MS;
    queue = queue.then(async () => {
      // A timer counts whole milliseconds, and so can fire early.
      while (performance.now() < dueAt) await new Promise((resolve) => setTimeout(resolve, 1));
      act();
    });
  };

  from.on("data", (data) => later(() => to.write(data)));
  from.on("close", () => later(() => to.end()));
  from.on("error", () => to.destroy());
}

const server = createServer({ noDelay: true }, (client) => {
  const database = connect({ host: "127.0.0.1", port: Number(process.argv[2]), noDelay: true });
  forward(client, database);
  forward(database, client);
});
server.listen(0, "127.0.0.1", () => process.send?.((server.address() as AddressInfo).port));
process.on("disconnect", () => process.exit());
