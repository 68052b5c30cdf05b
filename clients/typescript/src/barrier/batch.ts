// Batches: barriers whose members are messages, which a worker resolves as they end.

import { createHash } from "node:crypto";
import type { Connection, Returned } from "../connection.js";
import type { Dialect } from "../drivers/driver.js";
import { BarrierRefused, invalid, InvalidInput } from "../errors.js";
import { BATCH_HEADER, buildCommand, buildMessage, type Message, type ValidMessage } from "../message.js";
import { execute, type Operation, query, write } from "../operation.js";
import { insertAll, insertAllOrNone, insertOnce } from "../outbox.js";
import { tracedSend } from "../trace.js";
import { checkOptions, type Identifier } from "../validate.js";
import { COMMAND_MEMBERS_MAX, creation, extend, extensions } from "./change.js";
import { type Address, checkAddress, checkMembers, checkParent, checkPlan, CREATE_OPTIONS, type CreateOptions, MEMBERS_MAX } from "./input.js";
import { readStatus } from "./read.js";

export interface Batch extends Omit<CreateOptions, "tenant" | "strict"> {
  /** The barrier's id, which must not be in use. */
  id: Identifier;
  /** Each is a member, named by its id. */
  messages: Iterable<Message>;
}

/** Creates a barrier with a member for each message, sends the messages and returns their ids. */
export function fanOut<C extends Connection>(tx: C, batch: Batch): Returned<C, string[]> {
  return write(tx, function* (dialect) {
    checkOptions("the batch", batch, ["id", "messages", ...CREATE_OPTIONS]);
    const address = checkAddress(dialect, batch.id, {});
    const members = toMembers(address, batch.messages);
    const names = checkMembers(members.map((member) => member.id));
    if (dialect === "postgres") {
      if ((yield* creation(dialect, address, names, { ...batch, strict: true }, { nestsExisting: false }))?.existing) throw exists(address);
      yield* tracedSend(tx, members, insertAll(dialect, members));
    } else {
      yield* tracedSend(tx, members, fanOutByCommands(dialect, address, members, batch));
    }
    return names;
  });
}

/**
 * Sends further members of a batch, and returns their ids. Call it in a member's handler, or before the batch is sealed,
 * so that it cannot finish in between.
 */
export function add<C extends Connection>(tx: C, id: Identifier, messages: Iterable<Message>): Returned<C, string[]> {
  return write(tx, function* (dialect) {
    const address = checkAddress(dialect, id, {});
    const members = toMembers(address, messages);
    const names = checkMembers(members.map((member) => member.id));
    if (dialect === "postgres") yield* extend(dialect, "add", address.id, names);
    const commands = dialect === "postgres" ? [] : extensions("add", address.id, names);
    yield* tracedSend(tx, members, insertAllOrNone(dialect, [...commands, ...members]));
    return names;
  });
}

/** Like `add`, but leaves out each message whose id is in use. Returns the ids of the others. */
export function addOnce<C extends Connection>(tx: C, id: Identifier, messages: Iterable<Message>): Returned<C, string[]> {
  return write(tx, function* (dialect) {
    const address = checkAddress(dialect, id, {});
    const byId = new Map<string, ValidMessage>();
    for (const member of toMembers(address, messages)) {
      if (!byId.has(member.id)) byId.set(member.id, member);
    }

    // On PostgreSQL, a missing batch is refused before a message is written.
    yield* extend(dialect, "add", address.id, []);

    // Two calls would deadlock if they inserted the same ids in different orders.
    // The messages of one key must keep their order, so on PostgreSQL calls with such messages take turns.
    const members = [...byId.values()];
    members.sort((left, right) => (left.key || right.key ? compare(left.key ?? "", right.key ?? "") : compare(left.id, right.id)));
    if (dialect === "postgres" && members.some(({ key }, index) => key && key === members[index + 1]?.key)) {
      yield* query("SELECT 1 AS locked FROM pg_advisory_xact_lock(hashtextextended(?::text, 0))", [`${BATCH_HEADER}:${address.id}`]);
    }

    for (const member of members) {
      if (!(yield* tracedSend(tx, [member], insertOnce(dialect, member)))) byId.delete(member.id);
    }
    const names = [...byId.keys()];
    yield* extend(dialect, "add", address.id, names);
    return names;
  });
}

function compare(left: string, right: string): number {
  return Number(left > right) - Number(left < right);
}

function* fanOutByCommands(dialect: Dialect, address: Address, members: ValidMessage[], options: CreateOptions): Operation<void> {
  const names = members.map((member) => member.id);
  const [plan, parent] = [checkPlan(names, options), checkParent(address, options)];
  // A transaction that begins with a read cannot wait for the write lock.
  if (dialect === "sqlite") yield* execute("DELETE FROM sendoff_outbox WHERE 0");
  if (yield* readStatus(dialect, address)) throw exists(address);
  // The first command may have fewer members than `atLeast`.
  const sealsLater = options.sealed !== false && (options.atLeast ?? 0) > COMMAND_MEMBERS_MAX;
  const command = buildCommand("create", address.id, { ...plan, members: names.slice(0, COMMAND_MEMBERS_MAX), ...(sealsLater && { sealed: false }) });
  // Until the relay has applied it, the command's id shows that the barrier exists.
  const id = `batch-${createHash("sha256").update(address.id).digest("hex")}`;
  const create = { ...command, id, source: "sendoff.barrier" };
  if (!(yield* insertOnce(dialect, create))) throw exists(address);
  const further = [
    ...(parent === undefined ? [] : extensions("nest", parent, [address.id])),
    ...extensions("add", address.id, names.slice(COMMAND_MEMBERS_MAX)),
    ...(sealsLater ? [buildCommand("seal", address.id, {})] : []),
  ];
  yield* insertAllOrNone(dialect, [...further, ...members], [create]);
}

function exists({ id }: Address): BarrierRefused {
  return new BarrierRefused("conflict", `the barrier ${JSON.stringify(id)} already exists`);
}

function toMembers({ id }: Address, messages: Iterable<Message>): ValidMessage[] {
  if (!(Symbol.iterator in Object(messages))) throw invalid("the messages must be an array or another iterable");
  const given: Message[] = [];
  for (const message of messages) {
    if (given.push(message) > MEMBERS_MAX) throw new InvalidInput("too_large", `a batch has at most ${MEMBERS_MAX} messages`);
  }
  const members = given.map(buildMessage);
  for (const { headers } of members) headers[BATCH_HEADER] = id;
  return members;
}
