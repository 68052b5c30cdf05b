// Bodies that are checked with a validator.

import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { type Delivery, Reject, type StandardSchema, verify } from "sendoff";
import { delivery } from "sendoff/testing";
import { drivers } from "./drivers.ts";
import { isFull } from "./support.ts";
import { shop } from "./worker-support.ts";

const doubled: StandardSchema<number> = {
  "~standard": { validate: (body) => (typeof body === "number" ? { value: 2 * body } : { issues: [{ message: `got ${body}`, path: [String(body)] }] }) },
};
const later: StandardSchema<number> = { "~standard": { validate: async (body) => doubled["~standard"].validate(body) } };

const received = (json: unknown): Delivery => verify(...delivery({ topic: "t", json }));
const isMismatch = (error: unknown): boolean => error instanceof Reject && error.undecodable && !inspect(error).includes("card-number");

test("a schema gives its output, or an undecodable rejection without the payload", async () => {
  assert.equal(received(2).json(doubled), 4);
  assert.throws(() => received("card-number").json(doubled), isMismatch);

  for (const schema of [doubled, later]) {
    assert.equal(await received(2).json(schema, { async: true }), 4);
    await assert.rejects(received("card-number").json(schema, { async: true }), isMismatch);
  }
});

test("a schema that cannot be applied does not blame the message", () => {
  assert.throws(() => received(2).json(later), { code: "invalid", message: /async: true/ });
  assert.throws(() => received(2).json({} as never), { code: "invalid" });
});

test("Valibot's issues are shown only with bodies, and a deploy retries the message", { skip: !isFull && "runs in ./test full" }, async (t) => {
  const { object, number } = await import("valibot");
  const { worker, send, left, json } = await shop(t, drivers[0]);
  await send({ topic: "t", id: "m", json: { cents: "card-number" } });
  const old = worker().subscribe("s", "t", (_, message): number => message.json(object({ cents: number() })).cents);
  await old.start();
  await left(1, "quarantined_at IS NOT NULL");

  assert.match(JSON.stringify(await json("messages", "show", "m")), /^(?!.*card-number).*does not match the schema/);
  assert.match(JSON.stringify(await json("messages", "show", "m", "--bodies")), /at body\.cents: .*card-number/);

  await old.stop();
  await worker().subscribe("s", "t", () => {}).start();
  await left(0);
});
