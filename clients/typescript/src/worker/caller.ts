// Tells whether a handler made the current call.
// An AsyncLocalStorage would also count the listeners that a handler left behind, such as one for a signal.

/** A minifier keeps the name of a method. */
export const marker = {
  async sendoffHandler(work: () => unknown): Promise<unknown> {
    // The `await` keeps this frame in the stack traces of `work`.
    return await work();
  },
};

/** It sees through `await`, but not into the callback of a timer or an event. */
export function isCalledByHandler(): boolean {
  const { stackTraceLimit, prepareStackTrace } = Error;
  const names = (_: Error, frames: NodeJS.CallSite[]): string => frames.map((frame) => frame.getFunctionName()).join();
  Object.assign(Error, { stackTraceLimit: Infinity, prepareStackTrace: names });
  const { stack } = new Error("no failure");
  Object.assign(Error, { stackTraceLimit, prepareStackTrace });
  return String(stack).includes(marker.sendoffHandler.name);
}
