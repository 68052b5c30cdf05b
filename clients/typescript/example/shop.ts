// A shop that invoices each order of a batch, and ships the batch once all are invoiced. It reports its orders every night.
// Run it with `DATABASE_URL=postgres://... node shop.ts`, and post a batch to /batches. With MAIL_URL, it also mails receipts.

import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import { Pool } from "pg";
import * as sendoff from "sendoff";

interface Batch {
  batch: string;
  address: string;
  items: string[];
}

const pool = new Pool({ connectionString: process.env["DATABASE_URL"] });

// Invoices, receipts, reports and shipments have no unique constraints: only the inbox prevents duplicates.
await pool.query(`
  CREATE TABLE IF NOT EXISTS batches (batch text PRIMARY KEY);
  CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, batch text, item text, placed_at timestamptz DEFAULT now());
  CREATE TABLE IF NOT EXISTS invoices (order_id integer);
  CREATE TABLE IF NOT EXISTS receipts (order_id integer);
  CREATE TABLE IF NOT EXISTS reports (since timestamptz, until timestamptz, orders integer);
  CREATE TABLE IF NOT EXISTS shipments (batch text, address text, items integer)`);
await sendoff.migrate(pool);

async function placeBatch({ batch, address, items }: Batch): Promise<void> {
  const tx = await pool.connect();
  try {
    await tx.query("BEGIN");
    const added = await tx.query("INSERT INTO batches VALUES ($1) ON CONFLICT DO NOTHING", [batch]);
    if (added.rowCount === 1) {
      const insert = "INSERT INTO orders (batch, item) SELECT $1, unnest($2::text[]) RETURNING id";
      const orders: number[] = (await tx.query(insert, [batch, items])).rows.map((row) => row.id);
      await sendoff.barrier.create(tx, batch, orders, { continueWith: "batches.done", state: address });
      await sendoff.sendAll(tx, orders.map((order) => ({ topic: "orders.placed", key: order, json: { batch, order } })));
    }
    await tx.query("COMMIT");
  } catch (error) {
    await tx.query("ROLLBACK");
    throw error;
  } finally {
    tx.release();
  }
}

const worker = new sendoff.Worker(pool);

worker.subscribe("billing", "orders.placed", async (tx, message) => {
  const { batch, order } = message.json<{ batch: string; order: number }>();
  await tx.query("INSERT INTO invoices VALUES ($1)", [order]);
  await sendoff.barrier.ack(tx, batch, order);
});

worker.subscribe("shipping", "batches.done", async (tx, message) => {
  const { barrier: batch, epoch } = message.json<{ barrier: string; epoch: number }>();
  const address = await sendoff.barrier.state(tx, batch);
  const results = await sendoff.barrier.results(tx, batch);
  const status = await sendoff.barrier.status(tx, batch);
  if (status?.epoch !== epoch) return; // The batch was reopened, so another continuation follows.
  await tx.query("INSERT INTO shipments VALUES ($1, $2, $3)", [batch, address, results.length]);
});

// After an outage, one report covers all the nights that were missed.
worker.schedule("report", { cron: "0 3 * * *", zone: "Europe/Oslo" }, async (tx, { since, at }) => {
  await tx.query("INSERT INTO reports SELECT $1, $2, count(*) FROM orders WHERE placed_at >= $1 AND placed_at < $2", [since, at]);
});

const mailUrl = process.env["MAIL_URL"];
if (mailUrl) {
  worker.subscribe("email", "orders.placed", async (_, message, { signal, transaction }) => {
    const { order } = message.json<{ order: number }>();
    const response = await fetch(mailUrl, { method: "POST", headers: { "Idempotency-Key": message.id }, body: `Order ${order}`, signal });
    await response.body?.cancel();
    if (response.status === 429) throw new sendoff.RetryAfter(1000 * (Number(response.headers.get("Retry-After")) || 30), { pause: true });
    if (!response.ok) throw new Error(`the mail server answered ${response.status}`);
    await transaction((tx) => tx.query("INSERT INTO receipts VALUES ($1)", [order]));
  }, { transaction: false, concurrency: 100, attemptsMax: 12 });
}

await worker.start();

async function postBatch(request: IncomingMessage): Promise<number> {
  try {
    await placeBatch((await json(request)) as Batch);
    return 204;
  } catch (error) {
    console.error(error);
    return 500;
  }
}

const server = createServer(async (request, response) => {
  response.writeHead(request.url === "/batches" ? await postBatch(request) : 404).end();
});
server.listen(Number(process.env["PORT"] ?? 8000), "127.0.0.1", () => {
  console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
});

for (const signal of ["SIGINT", "SIGTERM"]) {
  process.once(signal, () => server.close(() => worker.stop().then(() => pool.end())));
}
