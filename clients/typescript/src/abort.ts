// Aborts an attempt. An AbortSignal is costly, and Node.js makes it only if a handler asks for it.

export class Abort {
  reason: Error | undefined;
  readonly #listeners: ((reason: Error) => void)[] = [];
  readonly #controller = new AbortController();
  readonly #parts: Abort[] = [];

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  abort(reason: Error): void {
    if (this.reason) return;
    this.reason = reason;
    for (const listener of this.#listeners) listener(reason);
    this.signalOnly(reason);
  }

  /** Only tells the handler. Its transaction stays open, and it may still succeed. */
  signalOnly(reason: Error): void {
    this.#controller.abort(reason);
    for (const part of this.#parts) part.signalOnly(reason);
  }

  /** For one handler of a shared transaction. It gets this one's signal, and can also be signalled alone. */
  newPart(): Abort {
    const part = new Abort();
    this.#parts.push(part);
    return part;
  }

  onAbort(listener: (reason: Error) => void): void {
    this.#listeners.push(listener);
  }

  throwIfAborted(): void {
    if (this.reason) throw this.reason;
  }
}

export function unlessAborted<T>(promise: Promise<T>, abort: Abort | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    abort?.onAbort(reject);
    promise.then(resolve, reject);
  });
}

/** Resolves without a value if the promise takes longer. */
export function within<T>(ms: number, promise: Promise<T>): Promise<T | undefined> {
  let timer: NodeJS.Timeout;
  const late = new Promise<undefined>((resolve) => (timer = setTimeout(() => resolve(undefined), ms)));
  return Promise.race([promise, late]).finally(() => clearTimeout(timer));
}
