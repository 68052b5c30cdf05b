// What a started worker has done. A test's drain may begin only after the worker has taken the messages.

import { within } from "../abort.js";
import type { Delivery } from "../delivery.js";
import { SendoffError } from "../errors.js";
import { shared } from "../shared.js";

const MESSAGES_MAX = 10_000;

const open = shared("openProgress", new Set<{ forget(): void }>());

export function forgetAllProgress(): void {
  for (const progress of open) progress.forget();
}

export class Progress {
  #calls = 0;
  /** A handler can throw anything, even undefined. */
  #failure: { error: unknown } | undefined;
  /** A ring buffer. */
  #delivered: string[] = [];
  #deliveredCount = 0;
  #askRelay: (() => void) | undefined;
  #unanswered = 0;
  readonly #waiters = new Set<() => void>();

  constructor() {
    open.add(this);
  }

  relayIsReady(askRelay: () => void): void {
    this.#askRelay = askRelay;
    // An earlier relay has ended without answering these.
    for (let left = this.#unanswered; left > 0; left--) askRelay();
  }

  drained(): void {
    this.#unanswered--;
    if (this.#unanswered === 0) this.#wake();
  }

  close(): void {
    open.delete(this);
    this.#wake();
  }

  called(): void {
    this.#calls++;
  }

  delivered(messages: Delivery[]): void {
    for (const message of messages) this.#delivered[this.#deliveredCount++ % MESSAGES_MAX] = nameOf(message);
  }

  hasDelivered(message: Delivery): boolean {
    return this.#delivered.includes(nameOf(message));
  }

  failed(error: unknown): void {
    this.#failure ??= { error };
    this.#wake();
  }

  /** Waits until the relay has nothing to do now, or a handler has failed. Returns false at the timeout. */
  async wait(ms: number): Promise<boolean> {
    // A relay that has never been ready has taken no message.
    if (!this.#askRelay || this.#failure) return true;
    this.#checkOpen();

    this.#unanswered++;
    this.#askRelay();
    const isDone = await within(ms, new Promise<true>((resolve) => this.#waiters.add(() => resolve(true))));

    this.#checkOpen();
    return isDone ?? false;
  }

  /** Returns the number of handlers' calls since the last time, or throws their first error. */
  take(): number {
    const calls = this.#calls;
    const failure = this.#failure;
    this.#calls = 0;
    this.#failure = undefined;

    if (failure) throw failure.error;
    return calls;
  }

  forget(): void {
    this.#calls = 0;
    this.#failure = undefined;
    this.#delivered = [];
    this.#deliveredCount = 0;
  }

  #checkOpen(): void {
    if (!open.has(this)) throw new SendoffError("stopped", "the worker was stopped during drain");
  }

  #wake(): void {
    for (const wake of this.#waiters) wake();
    this.#waiters.clear();
  }
}

function nameOf({ source, id }: Delivery): string {
  return `${source}\0${id}`;
}
