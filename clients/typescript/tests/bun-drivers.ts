// The drivers of drivers.test.ts when Bun runs it.

import { SQL } from "bun";
import { Database } from "bun:sqlite";
import { type Client, client, type Driver } from "./drivers.ts";
import { sqlitePath } from "./support.ts";

async function openSql(url: string): Promise<Client> {
  const db = new SQL(url);
  if (url.startsWith("sqlite:")) await db`PRAGMA busy_timeout = 60000`;
  return client(db, {
    transaction: (work) => db.begin(async (tx) => work(tx)),
    execute: (tx, sql) => tx.unsafe(sql),
    close: () => db.close(),
  });
}

export const drivers: Driver[] = [
  { name: "Bun.SQL", dialect: "postgres", open: openSql },
  { name: "Bun.SQL", dialect: "mysql", open: openSql },
  { name: "Bun.SQL", dialect: "sqlite", open: openSql },
  {
    name: "bun:sqlite",
    dialect: "sqlite",
    open(url) {
      const db = new Database(sqlitePath(url));
      db.run("PRAGMA busy_timeout = 60000");
      return client(db, {
        sync: true,
        transaction: (work) => db.transaction(() => work(db))(),
        execute: (tx, sql) => tx.run(sql),
        close: () => db.close(),
      });
    },
  },
];
