// The library's own errors. Their text never contains a payload or a secret.

/** The base class. Errors of the database driver are not wrapped in it. */
export class SendoffError<Code extends string = string> extends Error {
  override name = "SendoffError";
  readonly code: Code;

  constructor(code: Code, message: string, options?: { cause?: unknown }) {
    super(message, options);
    this.code = code;
  }
}

/** An argument breaks a rule or a limit. Nothing was written. */
export class InvalidInput extends SendoffError<"invalid" | "too_large"> {
  override name = "InvalidInput";
}

/** A write was attempted outside a transaction, or a handler's transaction ended early. */
export class NotInTransaction extends SendoffError<"no_transaction"> {
  override name = "NotInTransaction";

  constructor(message: string) {
    super("no_transaction", message);
  }
}

/** A barrier refused the call, which changed nothing. The code is the refusal's, such as `unknown_member`. */
export class BarrierRefused extends SendoffError {
  override name = "BarrierRefused";
}

/** A request is not correctly signed, or is not a delivery. */
export class InvalidDelivery extends SendoffError<"signature" | "corrupt"> {
  override name = "InvalidDelivery";
}

/**
 * Throw this in a handler to have the message quarantined instead of retried.
 *
 * If your own decoder cannot read a body, throw `new Reject(reason, { undecodable: true })`.
 *
 * To wrap `Reject` or `RetryAfter`, make it the `cause` of another error. If a chain has several, the outermost one
 * wins. An `AggregateError` counts only if each member is one of the two. If it has both, the message is postponed.
 */
export class Reject extends SendoffError<"rejected"> {
  override name = "Reject";
  /** This version cannot read the body, so a worker tries the message again after a deploy. */
  readonly undecodable: boolean;

  constructor(message = "the handler rejected the message", options?: { cause?: unknown; undecodable?: boolean | undefined }) {
    super("rejected", message, options);
    this.undecodable = Boolean(options?.undecodable);
  }
}

/** Throw this in a worker's handler to be called again later, at most in a day, without using an attempt. */
export class RetryAfter extends SendoffError<"retry_after"> {
  override name = "RetryAfter";
  readonly delayMs: number;
  /** No worker starts another of the subscriber's messages meanwhile. */
  readonly pause: boolean;

  constructor(delayMs: number, options: { pause?: boolean | undefined } = {}) {
    if (!Number.isFinite(delayMs)) throw invalid("RetryAfter needs a number of milliseconds");
    // A date in Retry-After may have passed.
    const bounded = Math.min(Math.max(0, Math.ceil(delayMs)), 86_400_000);
    super("retry_after", `the handler asked for a ${options.pause ? "pause of" : "retry after"} ${bounded} ms`);
    this.delayMs = bounded;
    this.pause = Boolean(options.pause);
  }
}

// `instanceof` also accepts the errors of another copy of this package, as Next.js loads.
for (const [name, type] of Object.entries({ SendoffError, InvalidInput, NotInTransaction, BarrierRefused, InvalidDelivery, Reject, RetryAfter })) {
  const brand = Symbol.for(`sendoff.${name}`);
  Object.defineProperty(type.prototype, brand, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      // An application's subclass inherits this method.
      return this === type ? brand in Object(value) : Function.prototype[Symbol.hasInstance].call(this, value);
    },
  });
}

export function transactionEnded(): NotInTransaction {
  return new NotInTransaction("the transaction ended before this call ran; wait for every promise that uses it");
}

export function invalid(message: string): InvalidInput {
  return new InvalidInput("invalid", message);
}
