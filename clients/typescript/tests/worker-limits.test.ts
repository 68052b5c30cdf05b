// Limits that all workers share, and groups that take turns.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Delivery, Limit, Message } from "sendoff";
import { drivers } from "./drivers.ts";
import { until } from "./support.ts";
import { shop } from "./worker-support.ts";

const [postgres, , sqlite] = drivers;
const ONE_AT_ONCE: Limit = { name: "crm", running: 1 };
const ignore = (): void => {};

function messagesOf(tenant: string, count: number): Message[] {
  return Array.from({ length: count }, (_, n) => ({ topic: "t", id: `${tenant}${n}`, headers: { tenant } }));
}

/** Notes the most calls that each tenant had at once. A call waits until every tenant has made one. */
function service(tenantCount: number): { peaks: Record<string, number>; call: (pool: unknown, message: Delivery) => Promise<void> } {
  const running: Record<string, number> = {};
  const peaks: Record<string, number> = {};

  async function call(_: unknown, { headers: { tenant } }: Delivery): Promise<void> {
    running[tenant] = (running[tenant] ?? 0) + 1;
    peaks[tenant] = Math.max(peaks[tenant] ?? 0, running[tenant]);

    await until("every tenant has called", () => Object.keys(peaks).length === tenantCount, 10);
    await setTimeout(30);
    running[tenant] -= 1;
  }
  return { peaks, call };
}

describe("limits and groups", { concurrency: 3 }, () => {
  test("two workers share a limit", async (t) => {
    const { worker, send, left } = await shop(t, postgres);
    const { peaks, call } = service(1);
    for (const replica of [worker(), worker()]) {
      await replica.subscribe("sync", "t", call, { transaction: false, concurrency: 4, limit: ONE_AT_ONCE }).start();
    }

    await send(...messagesOf("a", 8));
    await left(0);
    assert.deepEqual(peaks, { a: 1 });
  });

  test("a rate spaces starts", async (t) => {
    const { worker, send, left } = await shop(t, postgres);
    await worker().subscribe("sync", "t", ignore, { limit: { name: "crm", rate: 10, perMs: 2000 } }).start();

    const began = performance.now();
    await send(...messagesOf("a", 6));
    await left(0);

    // Five gaps of 200 ms, less one for the difference between the clocks.
    const elapsedMs = performance.now() - began;
    assert.ok(elapsedMs >= 800, `it took ${elapsedMs} ms`);
  });

  test("a second tenant does not wait for the first's backlog", async (t) => {
    const { worker, send, left } = await shop(t, postgres);
    const handled: string[] = [];
    const allAreWaiting = Promise.withResolvers<void>();
    const sync = (_: unknown, { id }: Delivery) => allAreWaiting.promise.then(() => void handled.push(id));
    await worker().subscribe("sync", "t", sync, { transaction: false, concurrency: 1, groupBy: "tenant" }).start();

    // Messages that become deliveries together have no order, so the second tenant's must come later.
    await send(...messagesOf("a", 30));
    await left(30, "subscriber = 'sync'");
    await send(...messagesOf("b", 1));
    await left(31, "subscriber = 'sync'");

    allAreWaiting.resolve();
    await left(0);
    assert.ok(handled.slice(0, 30).includes("b0"), handled.join());
  });

  test("a group limit holds for each tenant", async (t) => {
    const { worker, send, left } = await shop(t, postgres);
    const { peaks, call } = service(2);
    await send(...messagesOf("a", 4), ...messagesOf("b", 4));

    await worker().subscribe("sync", "t", call, { transaction: false, groupBy: "tenant", groupLimit: ONE_AT_ONCE }).start();
    await left(0);
    assert.deepEqual(peaks, { a: 1, b: 1 });
  });

  test("a nonsensical limit is refused at the start", async (t) => {
    const { worker } = await shop(t, sqlite);
    const limitsByField = { rate: { rate: 0, running: 1 }, running: { rate: 1, running: 0 }, per_ms: { rate: 1, perMs: 0 } };

    for (const [field, numbers] of Object.entries(limitsByField)) {
      const scheduled = worker().schedule("report", { everyMs: 1000 }, ignore, { limit: { name: "crm", ...numbers } });
      await assert.rejects(scheduled.start(), ({ message }: Error) => message.includes("report") && message.includes(field));
    }
  });

  test("what JSON would lose is refused at once", async (t) => {
    const { worker } = await shop(t, sqlite);
    const refusals: [object, RegExp][] = [
      [{ limit: { name: "crm", rate: NaN } }, /limit.rate must be a whole number/],
      [{ groupLimit: { name: "crm", running: null } }, /groupLimit.running must be a whole number/],
      [{ limit: { name: "crm", rate: 1, per: 60_000 } }, /unknown property "per" in limit/],
      [{ limit: { rate: 1 } }, /limit.name must be a string/],
      [{ limit: 0 }, /limit must be an object/],
      [{ groupBy: ignore }, /groupBy must be the name of a header/],
    ];

    for (const [options, reason] of refusals) assert.throws(() => worker().subscribe("sync", "t", ignore, options), reason);
  });
});
