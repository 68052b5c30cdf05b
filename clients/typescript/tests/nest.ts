// The reference's recipes for NestJS. integrations.test.ts bundles and runs this.

import { Inject, Injectable, Module, type OnApplicationBootstrap, type OnModuleDestroy } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { type Delivery, handler, Worker } from "sendoff";
import { DataSource, type EntityManager, EntitySchema, type Repository } from "typeorm";

type Bill = { topic: string; size: number };
const Bill = new EntitySchema<Bill>({ name: "bills", columns: { topic: { type: "text", primary: true }, size: { type: "integer" } } });

async function bill(manager: EntityManager, message: Delivery): Promise<void> {
  await manager.insert(Bill, { topic: message.topic, size: message.body.length });
}

@Injectable()
export class Subscribers implements OnApplicationBootstrap, OnModuleDestroy {
  private readonly worker: Worker<DataSource>;

  constructor(@Inject(DataSource) db: DataSource, @Inject("bills") bills: Repository<Bill>) {
    this.worker = new Worker(db).subscribe("billing", "orders.>", async (manager, { topic, body }, { attempt }) => {
      // `bills.insert` would commit outside the handler's transaction, and again on the retry.
      await manager.withRepository(bills).insert({ topic, size: body.length });
      if (attempt === 1) throw new Error("on purpose");
    });
  }

  onApplicationBootstrap() {
    return this.worker.start();
  }

  // The first shutdown hook, so the database is still open.
  onModuleDestroy() {
    return this.worker.stop();
  }
}

const useFactory = () => new DataSource({ type: "postgres", url: process.env["SENDOFF_STORE"], entities: [Bill] }).initialize();
// What `TypeOrmModule.forFeature` provides to `@InjectRepository`.
const repository = { provide: "bills", inject: [DataSource], useFactory: (db: DataSource) => db.getRepository(Bill) };

@Module({ providers: [Subscribers, repository, { provide: DataSource, useFactory }] })
// oxlint-disable-next-line no-extraneous-class
class AppModule {}

const app = await NestFactory.create(AppModule, { logger: ["error"] });
app.use("/hook", handler(app.get(DataSource), { consumer: "billing" }, bill).node);
app.enableShutdownHooks();
await app.listen(0, "127.0.0.1");
console.log(await app.getUrl());
