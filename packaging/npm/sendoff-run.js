// Runs the binary from Node.js.
const { spawn } = require("node:child_process");
const { signals } = require("node:os").constants;
const binary = require("./sendoff-path.js");

const words = process.argv.slice(2);
// It does not return. Other runtimes may lack it.
process.execve?.(binary, [binary, ...words], process.env);

const child = spawn(binary, words, { stdio: "inherit" });
// A terminal sends SIGINT to the binary too, and a second one would cut its shutdown short.
process.on("SIGINT", () => {});
for (const signal of ["SIGTERM", "SIGHUP"]) process.on(signal, () => child.kill(signal));
child.on("exit", (code, signal) => process.exit(code ?? 128 + signals[signal]));
