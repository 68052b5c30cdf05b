// A database server of the test's own, which it may restart.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { chownSync, mkdtempSync, rmSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { connect, type Scratch, until } from "./support.ts";

const run = promisify(execFile);
const NOBODY = 65_534;

export interface Server extends Scratch {
  /** It has the server's socket. */
  folder: string;
  port: number;
  /** The flags are added to the server's command line. */
  restart(flags?: string[]): Promise<void>;
}

/** On PostgreSQL, the login `postgres` has a password. */
export async function startServer(dialect: "postgres" | "mysql"): Promise<Server> {
  const [folder, port] = [mkdtempSync(join(tmpdir(), "sendoff-")), await freePort()];
  // Neither server runs as root.
  const options = { cwd: folder, env: { PATH: `${process.env["PATH"]}:/usr/sbin` }, uid: process.getuid!() || NOBODY };
  chownSync(folder, options.uid, -1);
  let command: string[];
  if (dialect === "postgres") {
    const programs = process.env["SENDOFF_TEST_POSTGRES_BIN"] || (await run("pg_config", ["--bindir"])).stdout.trim();
    await run("sh", ["-c", 'echo first >password && "$0/initdb" -D data -U postgres -A scram-sha-256 --pwfile password -E UTF8 --no-sync', programs], options);
    command = [`${programs}/postgres`, "-D", "data", "-F", "-h", "127.0.0.1", "-p", String(port), "-k", folder];
  } else {
    const common = ["--no-defaults", `--datadir=${folder}/data`, `--tmpdir=${folder}`];
    await run("mariadb-install-db", [...common, "--auth-root-authentication-method=normal"], options);
    command = ["mariadbd", ...common, "--bind-address=127.0.0.1", `--port=${port}`, `--socket=${folder}/socket`];
  }
  const url = dialect === "postgres" ? `postgres://postgres:first@127.0.0.1:${port}/postgres` : `mysql://root@127.0.0.1:${port}/test`;
  let child: ChildProcess;
  let connection: Awaited<ReturnType<typeof connect>>;
  async function start(flags: string[] = []): Promise<void> {
    child = spawn(command[0], [...command.slice(1), ...flags], { ...options, stdio: "ignore" });
    await until("the server is up", () => connect(dialect, url).then((opened) => Boolean((connection = opened)), () => false));
  }
  /** Either signal ends all sessions. */
  async function stop(): Promise<void> {
    child.kill(dialect === "postgres" ? "SIGINT" : "SIGTERM");
    await Promise.allSettled([once(child, "exit"), connection.end()]);
  }
  await start();
  return {
    url,
    folder,
    port,
    query: (sql) => connection.query(sql),
    restart: (flags) => stop().then(() => start(flags)),
    drop: () => stop().then(() => rmSync(folder, { recursive: true })),
  };
}

async function freePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return port;
}
