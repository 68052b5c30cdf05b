// The reference's recipes for NestJS. integrations.test.ts bundles and runs this.

import { Inject, Injectable, Module, type OnApplicationBootstrap, type OnModuleDestroy } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { type Delivery, handler, Worker } from "sendoff";
import { DataSource, type EntityManager } from "typeorm";

async function bill(manager: EntityManager, message: Delivery): Promise<void> {
  await manager.query("INSERT INTO bills VALUES ($1, $2)", [message.topic, message.body.length]);
}

@Injectable()
export class Subscribers implements OnApplicationBootstrap, OnModuleDestroy {
  private readonly worker: Worker<DataSource>;

  constructor(@Inject(DataSource) db: DataSource) {
    this.worker = new Worker(db).subscribe("billing", "orders.>", bill);
  }

  onApplicationBootstrap() {
    return this.worker.start();
  }

  // The first shutdown hook, so the database is still open.
  onModuleDestroy() {
    return this.worker.stop();
  }
}

const useFactory = () => new DataSource({ type: "postgres", url: process.env["SENDOFF_STORE"] }).initialize();

@Module({ providers: [Subscribers, { provide: DataSource, useFactory }] })
// oxlint-disable-next-line no-extraneous-class
class AppModule {}

const app = await NestFactory.create(AppModule, { logger: ["error"] });
app.use("/hook", handler(app.get(DataSource), { consumer: "billing" }, bill).node);
app.enableShutdownHooks();
await app.listen(0, "127.0.0.1");
console.log(await app.getUrl());
