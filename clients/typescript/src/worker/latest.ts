// The option `latest` in a drain. In a running worker, the relay applies it.

import type { Delivery } from "../delivery.js";
import type { Dialect } from "../drivers/driver.js";
import type { Operation } from "../operation.js";
import { batchOf } from "./membership.js";
import { endingKey, type Endings, type Records } from "./records.js";
import { type Subscriber, takes } from "./subscriber.js";

/** Adds an ending for each message that is directly followed, in its key, by one of the same topic. */
export function* markSuperseded(dialect: Dialect, subscriber: Subscriber, waiting: [bigint, Delivery][], endings: Endings, records: Records): Operation<void> {
  const nextTopics = new Map<string, string>();
  for (const [seq, message] of waiting.toReversed()) {
    const { key, topic } = message;
    if (key === null || !takes(subscriber, topic)) continue;

    const nextTopic = nextTopics.get(key);
    nextTopics.delete(key);
    // Duplicates, members and aborted messages neither supersede nor are superseded.
    if (endings.has(endingKey(seq, subscriber.name)) || (yield* batchOf(dialect, message)) || (yield* records.standing(seq)).isAborted) continue;

    nextTopics.set(key, topic);
    if (nextTopic === topic) endings.set(endingKey(seq, subscriber.name), { outcome: "superseded" });
  }
}
