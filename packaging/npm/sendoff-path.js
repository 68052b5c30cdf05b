// Exports the path of this platform's binary.
const name = `sendoff-cli-${process.platform}-${process.arch}`;
try {
  module.exports = require.resolve(`${name}/sendoff`);
} catch {
  console.error(`sendoff: the package ${name} is missing; install its .tgz file beside sendoff-cli`);
  process.exit(1);
}
