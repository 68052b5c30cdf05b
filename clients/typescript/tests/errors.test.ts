// What operators see of a handler's error.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { Reject, RetryAfter } from "sendoff";

// The package does not export these.
const { verdictOf } = await import(new URL("verdict.js", import.meta.resolve("sendoff")).href);
const { describe } = await import(new URL("worker/describe.js", import.meta.resolve("sendoff")).href);
const vectors = JSON.parse(readFileSync(new URL("../../vectors.json", import.meta.url), "utf8"), (key, value) => {
  if (key === "thrown" || key === "cause") return error(value);
  return typeof value?.times === "number" ? value.repeat.repeat(value.times) : value;
});

function error(properties: object): Error {
  return Object.assign(new Error(), properties);
}

for (const { name, thrown, detail } of vectors.errors) {
  test(`detail: ${name}`, () => assert.equal(describe(thrown).detail, detail.join("")));
}

for (const { name, issues, reason } of vectors.validation_errors) {
  test(`Zod: ${name}`, () => assert.equal(describe(error({ name: "ZodError", message: "[\n", issues })).error, `ZodError: ${reason}`));
}

test("the detail survives a cycle, an unreadable error and many members", () => {
  const outer = { get message() { throw new Error("secret"); }, cause: new Error("why") };
  outer.cause.cause = outer;
  assert.equal(describe(outer).detail, "Object\ncaused by Error: why");
  const group = new AggregateError(Array.from({ length: 99 }, () => new Error("no")), "all", { cause: "why" });
  assert.equal(describe(group).detail, `AggregateError: all\ncaused by why${"\nincludes Error: no".repeat(14)}\nand more errors`);
});

test("a failure keeps its cause, and the frames where that was thrown", async () => {
  async function chargeCard(): Promise<never> {
    throw new RangeError("declined\n    at secret");
  }
  const cause = await chargeCard().catch((thrown: unknown) => thrown);
  const group = await Promise.any([chargeCard(), Promise.reject(new Error("later"))]).catch((thrown: unknown) => thrown);

  for (const [thrown, start] of [[new Error("not paid", { cause }), "Error: not paid"], [group, "AggregateError: All promises were rejected"]]) {
    const { error: text, stack } = describe(thrown);
    assert.equal(text, `${start}; caused by RangeError: declined`);
    assert.match(stack, /^caused by\nat chargeCard \(/m);
    assert.doesNotMatch(stack, /secret/);
  }
  assert.equal(describe(new Error("outer", { cause: runInNewContext("new TypeError('foreign')") })).error, "Error: outer; caused by TypeError: foreign");
});

test("the runtime's errors do not quote their input, and a handler's own line stays", async () => {
  const cases: [() => unknown, string][] = [
    [() => JSON.parse('{"secret":\n secret}'), "SyntaxError: the text is not valid JSON"],
    [() => BigInt("secret"), "SyntaxError: Cannot convert ... to a BigInt"],
    [() => new Request("/?secret"), "TypeError: Failed to parse URL from ...; caused by TypeError: Invalid URL"],
    [() => Promise.reject(new Error('"plan" is not valid JSON')), 'Error: "plan" is not valid JSON'],
  ];
  for (const [call, expected] of cases) assert.equal(await Promise.resolve().then(call).catch((thrown) => describe(thrown).error), expected);
});

test("Prisma's reason follows the call, without values", () => {
  const name = "PrismaClientValidationError";
  for (const [reason, expected = reason] of [
    ["Argument `id`: Invalid value provided. Expected Int, provided String."],
    ["Unique constraint failed on the fields: (`a`,`b`)"],
    ["Unable to fit value 1e+30 into a 64-bit signed integer", "Unable to fit value ... into a 64-bit signed integer"],
    ["Invalid value for argument `at`: `secret` is not valid", "Invalid value for argument `at`: ..."],
  ]) {
    const message = `\nInvalid \`prisma.invoice.create()\` invocation:\n\n{\n  id: "secret"\n}\n\n${reason}`;
    assert.equal(describe(error({ name, message, clientVersion: "7" })).error, `${name}: ${expected}`);
  }
  const message = "\nInvalid `tx.a.update()` invocation in\napp.js:10:1\n\n   9 \n→ 10 tx.a.update(\nNo record was found\nsecret";
  assert.equal(describe(error({ message, code: "P2025", clientVersion: "7" })).error, "Error: No record was found (P2025)");
});

test("the outermost verdict wins, and a group with an ordinary error has none", () => {
  const later = new RetryAfter(1);
  const reject = new Reject("no", { cause: later });
  const cycle = new AggregateError([]);
  cycle.errors = Array(99).fill(cycle);
  assert.equal(verdictOf(new Error("outer", { cause: reject })), reject);
  assert.equal(verdictOf(new AggregateError([reject, later])), later);
  for (const thrown of [new AggregateError([reject, new Error()]), cycle, null]) assert.equal(verdictOf(thrown), undefined);
});
