import { PrismaPg } from "@prisma/adapter-pg";
import { PrismaClient } from "./generated/client";

// One pool, however often Next.js evaluates this module.
const shared = globalThis as { db?: PrismaClient };
export const db = (shared.db ??= new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) }));
