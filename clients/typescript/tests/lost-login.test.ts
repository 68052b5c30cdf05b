// A server that shuts down can accept a login and end its session in one packet. pg then emits `error` before an `await` returns.

import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { test, type TestContext } from "node:test";
import { handler } from "sendoff";
import { delivery } from "sendoff/testing";
import { allDrivers, drivers } from "./drivers.ts";
import { count, until } from "./support.ts";
import { shop } from "./worker-support.ts";

function packet(type: string, body: string): Buffer {
  const bytes = Buffer.from(`${type}size${body}`);
  bytes.writeInt32BE(bytes.length - 1, 1);
  return bytes;
}

const READY = packet("Z", "I");
const SHUTDOWN = packet("E", "SFATAL\0C57P01\0Mterminating connection due to administrator command\0\0");

async function proxy(t: TestContext, target: string) {
  const url = new URL(target);
  const { hostname, port } = url;
  const sockets: Socket[] = [];
  let isArmed = false;
  const server = createServer((near) => {
    const far = connect(Number(port), hostname);
    for (const [one, other] of [[near, far], [far, near]]) one.on("error", () => {}).on("close", () => other.destroy());
    sockets.push(near);
    near.pipe(far).on("data", (data: Buffer) => {
      if (!isArmed || near.destroyed || !data.includes(READY)) return void near.write(data);
      isArmed = false;
      near.end(Buffer.concat([data, SHUTDOWN]));
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  url.host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  return {
    url: url.href,
    isArmed: () => isArmed,
    /** Ends all sessions, and the next one at its login. */
    arm() {
      for (const socket of sockets) socket.destroy();
      isArmed = true;
    },
  };
}

// Postgres.js has no such event. Prisma 8 hides its pool, and so does Kysely until it releases a connection.
for (const driver of (await allDrivers()).filter(({ name, dialect }) => dialect === "postgres" && !/Postgres\.js|adapter|Prisma 8/.test(name))) {
  for (const which of driver.name === "Kysely" ? ["later"] : ["first", "later"]) {
    test(`${driver.name}: the process survives a ${which} session that ends at its login`, async (t) => {
      const { db, stops } = await shop(t, drivers[0]);
      const { url, arm, isArmed } = await proxy(t, db.url);
      const client = await driver.open(url);
      stops.push(client.close);
      const hook = handler(client.pool, { consumer: "c" }, (tx) => client.execute(tx, "INSERT INTO effects (id) VALUES ('m')") as never);
      const isApplied = async () => (await hook(...delivery({ topic: "t", id: "m" })).catch(() => 500)) === 204;
      if (which === "later") assert.ok(await isApplied());
      arm();
      await until("the pool recovers", isApplied, 10);
      assert.deepEqual([isArmed(), await count(db, "effects")], [false, 1]);
    });
  }
}
