// Notices that a relay has stopped writing.

// An application's tests may replace the global timers.
import { clearInterval, setInterval } from "node:timers";

const CHECK_MS = 1000;

/** It counts checks instead of elapsed time, so that a pause of this process does not look like the relay's silence. */
export class Watchdog {
  readonly #onFrozen: () => void;
  #timer: NodeJS.Timeout | undefined;
  #silenceMaxMs = Infinity;
  #silentChecks = 0;

  constructor(onFrozen: () => void) {
    this.#onFrozen = onFrozen;
  }

  /** Each heartbeat tells the limit, which depends on the relay's lease. */
  watch(silenceMaxMs: number): void {
    this.#silenceMaxMs = silenceMaxMs;
    this.#timer ??= setInterval(() => this.#check(), CHECK_MS).unref();
  }

  reset(): void {
    this.#silentChecks = 0;
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #check(): void {
    this.#silentChecks++;
    if (this.#silentChecks * CHECK_MS > this.#silenceMaxMs) {
      this.stop();
      this.#onFrozen();
    }
  }
}
