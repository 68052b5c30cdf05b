import { Worker } from "sendoff";
import { db } from "./db";

const worker = new Worker(db).subscribe("billing", "orders.placed", async (tx, { id }) => {
  await tx.bill.create({ data: { id, state: "open" } });
});

const running = globalThis as { worker?: typeof worker };

export async function start(): Promise<void> {
  running.worker = worker;
  // Set this variable in production. Without it, Next.js exits while handlers are running.
  if (process.env.NEXT_MANUAL_SIG_HANDLE) {
    for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => running.worker?.stop().then(() => process.exit()));
  }
  await worker.start();
}

// After an edit, Next.js evaluates this module again, and the old worker still has the old handlers.
if (process.env.NODE_ENV === "development" && running.worker) {
  const old = running.worker;
  running.worker = worker;
  await Promise.all([old.stop({ timeoutMs: 0 }), worker.start()]);
}
