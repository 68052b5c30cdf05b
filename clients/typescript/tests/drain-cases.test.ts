// The scenarios of clients/drain-cases.json, through `drain` and through a real worker.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { admit, barrier, cancel, listMessages, messageDetails, messageStatus, Reject, RetryAfter, send, sendAll } from "sendoff";
import type { CallContext, Connection, Delivery, GiveUpContext, Message } from "sendoff";
import { reset } from "sendoff/testing";
import { relayDrivers } from "./drivers.ts";
import { isFull, until } from "./support.ts";
import { shop } from "./worker-support.ts";

interface Observed {
  calls?: Record<string, string[]>;
  states?: Record<string, string>;
  results?: Record<string, Record<string, unknown>>;
  listed?: string[];
  members?: Record<string, Record<string, string>>;
}

interface Case {
  name: string;
  subscribers: Record<string, { topics?: string[]; steps?: Record<string, string[]>; give_up?: true; transaction?: false }>;
  inbox?: [string, string][];
  batches?: { id: string; messages: object[]; acknowledged?: string[]; cancelled?: true }[];
  messages?: object[];
  aborted?: string[];
  unordered?: true;
  expect: Observed;
  drain?: Partial<Observed> & { raises?: keyof typeof ERRORS };
}

type Shop = Awaited<ReturnType<typeof shop>>;

const ERRORS = { throw: RangeError, reject: Reject, decode: Reject, postpone: RetryAfter };
const { cases } = JSON.parse(readFileSync(new URL("../../drain-cases.json", import.meta.url), "utf8")) as { cases: Case[] };
const SILENT = { debug() {}, info() {}, warn() {}, error() {} };

function inCamelCase(fields: object): object {
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [name.replace(/_./g, (text) => text[1].toUpperCase()), value]));
}

function toMessage(fields: object): Message {
  return { topic: "t", key: "k", body: "not JSON", ...inCamelCase(fields) };
}

function perform(step: string, tx: Connection, message: Delivery, context: CallContext): unknown {
  const [action, id, topic] = step.split(" ");
  switch (action) {
    case "send":
      return send(tx, { id, topic, key: "k" });
    case "forward":
      return send(tx, { id, topic, key: "k", headers: message.headers });
    case "add":
      return barrier.add(tx, context.batch!, [toMessage({ id, topic })]);
    case "result":
      return context.setResult(id);
    case "transaction":
      return context.transaction(() => {});
    case "decode":
      return message.json();
    case "postpone":
      throw new RetryAfter(3_600_000);
    case "throw":
    case "reject":
      throw new ERRORS[action]("on purpose");
    default:
      return assert.fail(`unknown step ${step}`);
  }
}

async function commitMessages(app: Shop, { inbox = [], batches = [], messages = [], aborted = [] }: Case): Promise<void> {
  const { client, db, deliveries } = app;
  await reset(client.pool);
  await db.query(`DELETE FROM ${deliveries.replace("delivery", "subscriber")}`);

  for (const [subscriber, id] of inbox) {
    await client.transaction((tx) => admit(tx, subscriber, "app", id));
    await setTimeout(5);
  }

  for (const { id, messages: members, acknowledged = [], cancelled, ...options } of batches) {
    await client.transaction((tx) => barrier.fanOut(tx, { id, messages: members.map(toMessage), ...inCamelCase(options) }));
    for (const member of acknowledged) await client.transaction((tx) => barrier.ack(tx, id, member));
    if (cancelled) await client.transaction((tx) => barrier.cancel(tx, id));
  }

  const aborts = aborted.map((id) => (tx: Connection) => cancel(tx, id, { abort: true }));
  const steps = [(tx: Connection) => sendAll(tx, messages.map(toMessage)), ...aborts];
  const answers: unknown[] = [];
  async function inTurn(tx: Connection): Promise<void> {
    for (const step of steps) answers.push(await step(tx));
  }
  await client.transaction(client.sync ? (tx) => answers.push(...steps.map((step) => step(tx))) : inTurn);
  assert.deepEqual(answers.slice(1), aborted.map(() => true));

  await app.worker({ logger: SILENT }).drain();
}

function subscribeAll(app: Shop, { subscribers, unordered }: Case) {
  const worker = app.worker({ logger: SILENT });
  const calls: Record<string, string[]> = {};

  for (const [name, { topics = ["t"], steps = {}, give_up: givesUp, ...options }] of Object.entries(subscribers)) {
    function note(call: string): void {
      (calls[name] ??= []).push(call);
      if (unordered) calls[name].sort();
    }

    function work(tx: Connection, message: Delivery, context: CallContext): unknown {
      const call = message.topic === "done" ? "done" : message.id;
      note(context.batch ? `${call} in ${context.batch}` : call);

      const actions = (steps[message.id] ?? []).map((step) => () => perform(step, tx, message, context));
      if (app.client.sync && options.transaction !== false) return actions.forEach((action) => action());
      return actions.reduce((before: Promise<unknown>, action) => before.then(action), Promise.resolve());
    }

    const onGiveUp = (_: unknown, { id }: Delivery, { reason, attempts }: GiveUpContext) => note(`give up ${id}: ${reason} after ${attempts}`);
    worker.subscribe(name, topics, work as never, { ...inCamelCase(options), onGiveUp: givesUp && onGiveUp });
  }
  return { worker, calls };
}

async function observe(pool: Connection, calls: Observed["calls"], expected: Observed): Promise<Observed> {
  const { states = {}, results = {}, members = {} } = expected;
  const found: Observed = expected.calls ? { calls } : {};
  for (const id of Object.keys(states)) (found.states ??= {})[id] = (await messageStatus(pool, id)).state;

  for (const id of Object.keys(results)) {
    const subscribers = (await messageDetails(pool, id))?.subscribers ?? [];
    (found.results ??= {})[id] = Object.fromEntries(subscribers.map(({ subscriber, result }) => [subscriber, result]));
  }
  if (expected.listed) found.listed = (await listMessages(pool)).messages.map(({ id, subscriber, state }) => `${id} ${subscriber} ${state}`).toSorted();

  for (const batch of Object.keys(members)) {
    const described = (await barrier.results(pool, batch)).map(({ member, status, error, result }) => {
      const detail = error?.split(":")[0] ?? result;
      return [member, detail ? `${status}: ${detail}` : status];
    });
    (found.members ??= {})[batch] = Object.fromEntries(described);
  }
  return found;
}

for (const driver of relayDrivers) {
  for (const isStarted of isFull ? [false, true] : [false]) {
    test(`${isStarted ? "a worker" : "drain"} on ${driver.dialect}`, async (suite) => {
      const shared = await shop(suite, driver);

      for (const scenario of cases) {
        await suite.test(scenario.name, async (t) => {
          // An abort before the first subscriber needs a database in which no relay has run.
          const app = scenario.aborted ? await shop(t, driver) : shared;
          await commitMessages(app, scenario);
          const { worker, calls } = subscribeAll(app, scenario);
          const { raises, ...differences } = scenario.drain ?? {};
          const expected = isStarted ? scenario.expect : { ...scenario.expect, ...differences };
          const observed = () => observe(app.client.pool, calls, expected);
          t.after(() => worker.stop());

          // Beside a worker, a drain throws the same errors. Otherwise it returns only when all is done.
          if (isStarted) await worker.start();
          await (raises ? assert.rejects(worker.drain(), ERRORS[raises]) : worker.drain());
          // A worker records an aborted, delayed message in the background. At a timeout, the comparison below shows the difference.
          if (isStarted && (raises || scenario.aborted)) await until("it has ended", async () => isDeepStrictEqual(await observed(), expected)).catch(() => {});
          assert.deepEqual(await observed(), expected);

          if (isStarted) assert.deepEqual(await worker.stop().then(observed), expected);
        });
      }
    });
  }
}
