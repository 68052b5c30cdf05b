// A thread pool's file may import the application's module, and so repeat its call of `start`.
// Such a thread can be terminated at any time, which would count as a crash of its handlers.

import { getEnvironmentData, setEnvironmentData, threadId } from "node:worker_threads";

/** Whether this thread was created while another ran a worker with these subscribers. */
export function isRunByParentThread(subscribers: readonly string[]): boolean {
  const owner = getEnvironmentData(keyOf(subscribers));
  return owner !== undefined && owner !== threadId;
}

/** Tells the threads that this one creates, until the signal is aborted. */
export function announceToThreads(subscribers: readonly string[], signal: AbortSignal): void {
  const key = keyOf(subscribers);

  setEnvironmentData(key, threadId);
  signal.addEventListener("abort", () => setEnvironmentData(key, undefined));
}

function keyOf(subscribers: readonly string[]): string {
  return `sendoff:${subscribers.toSorted().join()}`;
}
