// Ends a connection's session without its pool. Neither pg nor mysql2 has a public way that works on a silent peer.

import type { EventEmitter } from "node:events";
import type { Duplex } from "node:stream";
import type { Row, Session } from "./driver.js";

/** The `connection` of a pg client. */
export interface PgWire extends EventEmitter {
  stream: Duplex;
}

interface Mysql2Core extends EventEmitter {
  stream: Duplex;
  config: object;
  _closing?: boolean;
  _handleFatalError(error: Error): void;
  handlePacket(packet?: { buffer: Buffer; offset: number; isError(): boolean }): void;
  query(query: object, callback: (error: Error | null, rows: unknown[][]) => void): unknown;
}

const MYSQL_SERVER = "HEX(CONCAT(@@hostname, ':', @@port))";
export const MYSQL_IDENTITY = `SELECT CAST(CONNECTION_ID() AS CHAR) AS session, ${MYSQL_SERVER} AS server`;
export const COMMIT_REFUSED = "a Sendoff handler must not run COMMIT, so its transaction was rolled back";
const KILL_MS = 10_000;
/** A deadlock, and a conflict under MariaDB's snapshot isolation. Both roll the whole transaction back. */
const ROLLBACK_ERRORS = [1213, 1020];
/** `idle_in_transaction_session_timeout` and `transaction_timeout`. */
const TIMEOUT_CODES = ["25P03", "25P04"];

/** Takes a connection of pg or mysql2, and returns undefined for any other. */
export function sessionOf(client: unknown): Session | undefined {
  const inner = Object(Object(client).connection ?? client) as object;
  if ("_handleFatalError" in inner) return mysql2Session(inner as Mysql2Core);
  return "stream" in inner && "sendCopyFail" in inner ? pgSession(inner as unknown as PgWire) : undefined;
}

function closed(): Error {
  return new Error("Sendoff closed the connection, because its handler's transaction was abandoned or ended early");
}

function pgSession(wire: PgWire): Session {
  return {
    seesTransactionEnd: true,
    end() {
      wire.stream.destroy();
      // The socket's own event would come after the pool has lent the connection again.
      process.nextTick(() => wire.emit("error", closed()));
    },
    watch(onTransactionEnd) {
      const onReady = ({ status }: { status: string }): unknown => status === "I" && onTransactionEnd();
      const onError = (error: Error & { code: string }): void => {
        if (TIMEOUT_CODES.includes(error.code)) this.serverTimeout = error;
        // In pipeline mode, the next statement does not wait for the status.
        if (error.message.includes(COMMIT_REFUSED)) onTransactionEnd();
      };
      // Ahead of the listener that sends the next statement.
      wire.prependListener("readyForQuery", onReady).prependListener("errorMessage", onError);
      return () => !wire.off("readyForQuery", onReady).off("errorMessage", onError).stream.writable;
    },
  };
}

function mysql2Session(core: Mysql2Core): Session {
  const isLost = (): boolean => Boolean(core["_closing"]) || !core.stream.writable;
  return {
    async end(identity) {
      if (isLost()) return;
      destroy(core);
      if (identity) await kill(core, identity);
    },
    watch(onTransactionEnd) {
      const { handlePacket } = core;
      core.handlePacket = (packet) => {
        const isRollback = packet?.isError() && ROLLBACK_ERRORS.includes(packet.buffer.readUInt16LE(packet.offset + 1));
        if (!isRollback) return handlePacket.call(core, packet);
        // The statement gets its own error, and the next in the queue is not sent.
        core.stream.cork();
        handlePacket.call(core, packet);
        onTransactionEnd();
        if (!core.stream.destroyed) core.stream.uncork();
      };
      return () => {
        core.handlePacket = handlePacket;
        return isLost();
      };
    },
  };
}

function destroy(core: Mysql2Core): void {
  // The socket goes first, because mysql2 would end it gracefully, and so send a statement that `watch` is holding back.
  core.stream.destroy();
  core.on("error", () => {})["_handleFatalError"](closed());
}

/** MySQL may not notice a closed socket during a statement. */
async function kill(core: Mysql2Core, { session, server }: Row): Promise<void> {
  const options = { config: core.config };
  const other = Reflect.construct(core.constructor, "_pool" in core ? [null, options] : [options]) as Mysql2Core;
  other.on("error", () => {});
  const timer = setTimeout(destroy, KILL_MS, other);
  const ask = (sql: string): Promise<unknown[][]> =>
    new Promise((resolve, reject) => other.query({ sql, rowsAsArray: true, nestTables: false }, (error, rows) => (error ? reject(error) : resolve(rows))));
  try {
    // After a failover, the number may be another session's.
    if (String(await ask(`SELECT ${MYSQL_SERVER}`)) === String(server)) await ask(`KILL ${Number(session)}`);
  } catch (error) {
    if (Object(error).code !== "ER_NO_SUCH_THREAD") throw error;
  } finally {
    clearTimeout(timer);
    destroy(other);
  }
}
