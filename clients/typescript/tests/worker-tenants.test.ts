// The hook that runs outside a handler's transaction.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import type { AroundTransaction } from "sendoff";
import { allDrivers, drivers } from "./drivers.ts";
import { isFull } from "./support.ts";
import { recordingLogger, shop } from "./worker-support.ts";

const withIds = (...ids: string[]) => ids.map((id) => ({ topic: "placed", id }));

for (const driver of isFull ? await allDrivers() : [drivers[0]]) {
  test(`${driver.name}, ${driver.dialect}: aroundTransaction surrounds each message's own transaction`, async (t) => {
    const { worker, send, record, applied, left } = await shop(t, driver);
    const { lines, logger } = recordingLogger();
    const tenant = new AsyncLocalStorage<string>();
    const committed: string[] = [];

    const aroundTransaction: AroundTransaction = async (run, { message: { id } }) => {
      if (id === "unknown") throw new Error("no such tenant");
      await tenant.run(id, run).catch(() => {});
      if ((await applied("billing")).includes(id)) committed.push(id);
      if (id === "late") throw new Error("after the commit");
    };
    const bill = record("billing", ({ id }) => assert.ok(tenant.getStore() === id && id !== "failing"));
    const billing = worker({ aroundTransaction, logger }).subscribe("billing", "placed", bill, { batchMax: 10, attemptsMax: 1 });

    await send(...withIds("drained"));
    await billing.drain();
    await send(...withIds("a", "b", "late", "failing", "unknown"));
    await billing.start();
    await left(0, "quarantined_at IS NULL");
    await left(2);

    assert.deepEqual(committed.sort(), ["a", "b", "drained", "late"]);
    assert.match(JSON.stringify(lines), /batchMax of billing is ignored/);
  });
}

test("an aroundTransaction that hangs times out, and cannot run the handler later", async (t) => {
  const { worker, send, record, applied, left, errors } = await shop(t, drivers[0]);
  let runLate: () => Promise<unknown>;

  await worker({ aroundTransaction: (run) => new Promise(() => (runLate = run)) })
    .subscribe("billing", "placed", record("billing"), { timeoutMs: 50, attemptsMax: 1 })
    .start();
  await send(...withIds("a"));
  await left(1, "quarantined_at IS NOT NULL");

  assert.match(String(errors), /timed out/);
  await assert.rejects(runLate!);
  assert.deepEqual(await applied("billing"), []);
});
