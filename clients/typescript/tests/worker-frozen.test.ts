// A relay that stops responding is replaced, and a healthy one is not.

import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { drivers } from "./drivers.ts";
import { isFull, until } from "./support.ts";
import { lastRelay, orders, recordingLogger, shop } from "./worker-support.ts";

/** With the tests' lease, the relay may be silent for 10 s. */
const BEYOND_LIMIT_MS = 13_000;

async function start(t: TestContext) {
  const app = await shop(t, drivers[0]);
  const { logger, lines } = recordingLogger();
  const worker = app.worker({ logger }).subscribe("billing", ">", app.record("billing"));
  await worker.start();

  const relay = lastRelay();
  function freeze(): void {
    relay.kill("SIGSTOP");
    // Blank lines fill the pipe.
    relay.stdin!.write("\n".repeat(4 << 20));
  }
  return { app, worker, relay, freeze, alarms: () => lines.filter(({ event }) => event === "relay_frozen") };
}

describe("the watchdog", { skip: !isFull && "runs in ./test full" }, () => {
  test("replaces a frozen relay, and sends go on meanwhile", async (t) => {
    const { app, worker, relay, freeze, alarms } = await start(t);
    freeze();
    await app.send(...orders(0, 3));
    assert.equal(relay.signalCode, null);

    await until("the relay is replaced", () => lastRelay() !== relay && worker.isReady);
    await app.left(0);
    await app.checkOnce("billing", 3);
    assert.equal(relay.signalCode, "SIGKILL");
    assert.deepEqual(alarms(), [{ level: "error", message: "the relay has stopped responding; replacing it", event: "relay_frozen" }]);
  });

  test("ends a stop that waits for a frozen relay", async (t) => {
    const { worker, relay, freeze, alarms } = await start(t);
    freeze();
    await worker.stop({ timeoutMs: 120_000 });
    assert.equal(alarms().length, 1);
    assert.equal(lastRelay(), relay);
  });

  test("spares an idle relay, even after the event loop was blocked", async (t) => {
    const { worker, relay, alarms } = await start(t);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, BEYOND_LIMIT_MS);
    await setTimeout(BEYOND_LIMIT_MS);
    assert.deepEqual([alarms(), relay.killed, worker.isReady], [[], false, true]);
  });
});
