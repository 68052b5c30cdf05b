// A barrier waits for an acknowledgement from each of its members, then sends one message, the continuation.

export { add, addOnce, type Batch, fanOut } from "./batch.js";
export { ack, type Acknowledged, cancel, type Changed, create, type Created, grow, seal } from "./change.js";
export type { AckOptions, CancelOptions, CreateOptions, Scope } from "./input.js";
export { type MemberResult, results, state, status, type Status } from "./read.js";
