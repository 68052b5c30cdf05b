// Billing, on PostgreSQL. It reads the shop's messages from SHOP_BROKER, and publishes its replies to BILLING_BROKER.

import { setTimeout } from "node:timers/promises";
import { Pool, type PoolClient } from "pg";
import * as sendoff from "sendoff";

sendoff.configure({ source: "billing" });
const pool = new Pool({ connectionString: process.env["DATABASE_URL"] });

// Without unique constraints, a message that was applied twice would show.
await pool.query(`
  CREATE TABLE IF NOT EXISTS invoices (place serial, customer text, order_id integer);
  CREATE TABLE IF NOT EXISTS payments (renewal text, cents integer)`);
await sendoff.migrate(pool);

/** Stands for a slow payment service. */
async function charge(): Promise<void> {
  await setTimeout(150);
}

async function reply(tx: PoolClient, renewal: sendoff.Delivery, outcome: { cents: number } | { error: string }): Promise<void> {
  const batch = renewal.headers["sendoff-sender-batch"];
  await sendoff.send(tx, { topic: "renewals.answered", json: { batch, member: renewal.id, ...outcome } });
}

const broker = process.env["SHOP_BROKER"];
const worker = new sendoff.Worker(pool, { to: process.env["BILLING_BROKER"] });

worker.subscribe("invoices", "orders.placed", async (tx, message) => {
  const { order } = message.json<{ order: number }>();
  await tx.query("INSERT INTO invoices (customer, order_id) VALUES ($1, $2)", [message.key, order]);
  await charge();
}, { broker });

worker.subscribe("renewals", "renewals.due", async (tx, message) => {
  const { account } = message.json<{ account: number }>();
  const cents = 900 + account;
  await tx.query("INSERT INTO payments VALUES ($1, $2)", [message.id, cents]);

  await charge();
  if (account % 40 === 0) throw new sendoff.Reject("the card was declined");
  await reply(tx, message, { cents });
}, { broker, attemptsMax: 10, onGiveUp: (tx, message, { error, reason }) => reply(tx, message, { error: error ?? reason }) });

await worker.start();
process.once("SIGTERM", () => worker.stop().then(() => pool.end()));
