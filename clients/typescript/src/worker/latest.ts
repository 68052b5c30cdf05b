// The option `latest` in a drain. In a running worker, the relay applies it.

import type { Delivery } from "../delivery.js";
import { BATCH_HEADER } from "../message.js";
import { type Subscriber, takes } from "./subscriber.js";

/** Returns the messages that the subscriber skips, because its next one of the same key has the same topic. */
export function superseded(subscriber: Subscriber, messages: Delivery[]): Set<Delivery> {
  const skipped = new Set<Delivery>();
  if (!subscriber.options.latest) return skipped;
  const lastOfKey = new Map<string, Delivery>();
  for (const message of messages) {
    if (message.key === null || !takes(subscriber, message.topic)) continue;
    const last = lastOfKey.get(message.key);
    if (last?.topic === message.topic && !last.headers[BATCH_HEADER] && !message.headers[BATCH_HEADER]) skipped.add(last);
    lastOfKey.set(message.key, message);
  }
  return skipped;
}
