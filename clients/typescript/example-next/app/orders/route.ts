import { send } from "sendoff";
import { db } from "../../db";
// Next.js reloads only what a route imports.
import "../../worker";

export async function POST(): Promise<Response> {
  await db.$transaction(async (tx) => send(tx, { topic: "orders.placed" }));
  return new Response(null, { status: 202 });
}
