// A service that uses an ambient transaction has the same effects in a handler as in a request.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { describe, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { type AroundTransaction, handler, send } from "sendoff";
import { delivery } from "sendoff/testing";
import type { DataSource, EntityManager } from "typeorm";
import { client, type Driver } from "./drivers.ts";
import { isFull, until } from "./support.ts";
import { shop } from "./worker-support.ts";

interface Library {
  /** What `@Transactional()` does. */
  transactional(work: () => Promise<void>): Promise<void>;
  manager(): EntityManager;
  onCommit?(hook: () => void): void;
}

const typeorm: Driver = {
  name: "TypeORM",
  dialect: "postgres",
  async open(url) {
    const db = await new (await import("typeorm")).DataSource({ type: "postgres", url }).initialize();
    return client(db, { transaction: (work) => db.transaction(async (tx) => work(tx)), execute: (tx, sql) => tx.query(sql), close: () => db.destroy() });
  },
};

async function typeormTransactional(db: DataSource, storage: "ASYNC_LOCAL_STORAGE" | "CLS_HOOKED"): Promise<Library> {
  const library = await import("typeorm-transactional");
  // The library keeps the storage of its first initialization.
  Reflect.deleteProperty((await import("typeorm-transactional/dist/storage/index.js")).storage, "driver");
  library.initializeTransactionalContext({ storageDriver: library.StorageDriver[storage] });
  library.deleteDataSourceByName("default");
  library.addTransactionalDataSource(db);

  const injected = db.getRepository("effects");
  return { transactional: library.runInTransaction, manager: () => injected.manager, onCommit: library.runOnTransactionCommit };
}

async function nestjsCls(db: DataSource): Promise<Library> {
  const { TransactionHost } = await import("@nestjs-cls/transactional");
  const { TransactionalAdapterTypeOrm } = await import("@nestjs-cls/transactional-adapter-typeorm");
  const adapter = new TransactionalAdapterTypeOrm({ dataSourceToken: "db" });
  const host = new TransactionHost<typeof adapter>(adapter.optionsFactory(db) as never);
  return { transactional: (work) => host.withTransaction(work), manager: () => host.tx };
}

const libraries: Record<string, (db: DataSource) => Promise<Library>> = {
  "@nestjs-cls/transactional": nestjsCls,
  "typeorm-transactional": (db) => typeormTransactional(db, "ASYNC_LOCAL_STORAGE"),
  "typeorm-transactional on cls-hooked": (db) => typeormTransactional(db, "CLS_HOOKED"),
};

describe("ambient transactions", { skip: !isFull && "runs in ./test full" }, () => {
  for (const [name, open] of Object.entries(libraries)) {
    test(`${name}: rows, messages and commit hooks are those of a request`, async (t) => {
      const state = await shop(t, typeorm);
      const db = state.client.pool as DataSource;
      const library = await open(db);
      const hooks: string[] = [];

      async function service(way: string, id: string): Promise<void> {
        await library.transactional(async () => {
          await library.manager().query("INSERT INTO effects (subscriber, id, k) VALUES ($1, $2, '')", [way, id]);
          await send(library.manager(), { topic: "later", id: `${way} ${id}`, delayMs: 3_600_000 });
          library.onCommit?.(() => hooks.push(`${way} ${id}`));
        });
        assert.equal(id, "good");
      }

      const hook = handler(db, { consumer: "webhook" }, (_, { id }) => service("webhook", id));
      for (const id of ["good", "bad"]) {
        await Promise.allSettled([library.transactional(() => service("request", id)), hook(...delivery({ topic: "t", id }))]);
      }

      await state.send({ topic: "t", id: "good" }, { topic: "t", id: "bad" });
      const worker = state.worker()
        .subscribe("alone", "t", (_, { id }) => service("alone", id), { attemptsMax: 1 })
        .subscribe("batch", "t", (_, { id }) => service("batch", id), { attemptsMax: 1, batchMax: 2, concurrency: 1 })
        .subscribe("call", "t", (_, { id }, { transaction }) => transaction(() => service("call", id)), { attemptsMax: 1, transaction: false });
      await worker.start();
      await state.left(3, "quarantined_at IS NOT NULL");
      await state.left(3, "subscriber <> ''");
      await worker.stop();

      await state.send({ topic: "u", key: "good" }, { topic: "u", key: "bad" });
      await assert.rejects(state.worker().subscribe("drain", "u", (_, { key }) => service("drain", key!)).drain(), { actual: "bad" });
      await setImmediate();

      const expected = ["alone", "batch", "call", "drain", "request", "webhook"].map((way) => `${way} good`);
      for (const rows of ["subscriber || ' ' || id FROM effects", "id FROM sendoff.outbox WHERE topic = 'later'"]) {
        assert.deepEqual((await state.db.query(`SELECT ${rows} ORDER BY 1`)).flatMap(Object.values), expected);
      }
      if (library.onCommit) assert.deepEqual(hooks.toSorted(), expected);
    });

    test(`${name}: both hooks have the effects of middleware`, async (t) => {
      const state = await shop(t, typeorm);
      const library = await open(state.client.pool as DataSource);
      const tenant = new AsyncLocalStorage<string>();
      const ids = ["acme", "nobody", "initech"];

      async function asTenant(id: string, next: () => Promise<unknown>): Promise<unknown> {
        if (id === "nobody") return next();
        const [{ name }] = await library.manager().query("SELECT upper($1) AS name", [id]);
        return tenant.run(name, next);
      }
      const service = (way: string) =>
        library.transactional(() => library.manager().query("INSERT INTO effects (subscriber, id, k) VALUES ($1, $2, '')", [way, tenant.getStore() ?? "none"]));

      for (const id of ids) await asTenant(id, () => service("request"));
      assert.deepEqual(await state.applied("request"), ["ACME", "none", "INITECH"]);

      const hook: AroundTransaction = (run, { message }) => asTenant(message.id, run);
      for (const option of ["around", "aroundTransaction"]) {
        const worker = state.worker({ [option]: hook }).subscribe(option, option, () => service(option));
        await worker.start();
        await state.send(...ids.map((id) => ({ topic: option, source: option, key: "k", id })));
        await state.left(0);
        await worker.stop();
        assert.deepEqual(await state.applied(option), await state.applied("request"), option);
      }
    });

    test(`${name}: a write after the timeout is refused`, async (t) => {
      const state = await shop(t, typeorm);
      const library = await open(state.client.pool as DataSource);
      let late: PromiseSettledResult<unknown> | undefined;
      async function slow(): Promise<void> {
        await state.left(1, "quarantined_at IS NOT NULL");
        [late] = await Promise.allSettled([library.manager().query("INSERT INTO effects (id) VALUES ('late')")]);
      }

      await state.send({ topic: "t" });
      await state.worker().subscribe("s", "t", slow, { timeoutMs: 500, attemptsMax: 1 }).start();
      await until("the handler has tried", () => late !== undefined);
      assert.equal(late?.status, "rejected");
    });
  }

  test("with a bundled typeorm-transactional, no handler runs", async (t) => {
    const state = await shop(t, typeorm);
    Object.assign(state.client.pool, { "@transactional/data-source": "bundled" });

    await state.send({ topic: "t" });
    await assert.rejects(state.worker().subscribe("s", "t", () => assert.fail()).drain(), /out of your bundle/);
  });
});
