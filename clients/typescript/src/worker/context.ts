// What handlers and hooks are told.

import type { Delivery } from "../delivery.js";

export interface HandlerContext {
  /**
   * Aborted when the attempt is abandoned, at its timeout or a stop. A worker also aborts it if the message is cancelled with `abort`.
   *
   * After a cancellation, its reason has the code `cancelled`. If the handler then throws, `onError` and the logger
   * still get the error.
   */
  readonly signal: AbortSignal;
}

export interface MemberContext {
  /** The id of the message's batch. */
  readonly batch: string | undefined;
  /**
   * Sets the message's result, a small JSON value that counts if this attempt succeeds. `onGiveUp` cannot set one.
   * A value that is not JSON, or is larger than about 8 KiB, is logged and dropped. The message then has no result.
   *
   * With `transaction: false`, call `context.setResult` before `context.transaction` ends.
   */
  readonly setResult: (result: unknown) => void;
}

export interface AttemptContext extends HandlerContext, MemberContext {
  /** One more than the attempts that have failed. */
  readonly attempt: number;
  /** Whether a failure quarantines the message. */
  readonly isLastAttempt: boolean;
  /** When the message was sent, by the database's clock. Undefined in `runTick`. */
  readonly sentAt?: Date | undefined;
}

/** For a handler with `transaction: false`. */
export interface CallContext<Tx = object> extends AttemptContext {
  /** Runs one short transaction that also completes the delivery, so that its writes are applied once. */
  readonly transaction: (work: (tx: Tx) => unknown) => Promise<void>;
}

export interface GiveUp {
  /** Such as `attempts`, `permanent` or `operator`. */
  readonly reason: string;
  /** The last error, as operators see it. */
  readonly error: string | null;
  /** How many attempts failed. */
  readonly attempts: number;
}

export type GiveUpContext = AttemptContext & GiveUp;

/** `db` is what the handler gets. The hook can replace the handler's error, but not hide it. */
export type Around = (run: () => Promise<unknown>, context: AttemptContext & { subscriber: string; message: Delivery; db: unknown }) => unknown;

/** Like `Around`, but it starts before the handler has a connection, and ends after the commit or rollback. */
export type AroundTransaction = (
  run: () => Promise<unknown>,
  context: Omit<AttemptContext, keyof MemberContext> & { subscriber: string; message: Delivery },
) => unknown;
