// Exports the path of this platform's binary.
const { platform, arch } = process;
// Some package managers install both of Linux's. The static one runs with any C library.
const names = [`${platform}musl`, platform].map((system) => `sendoff-cli-${system}-${arch}`);

function find() {
  for (const name of names) {
    try {
      return require.resolve(`${name}/sendoff`);
    } catch {
      // Try the next one.
    }
  }
  if (!["linux", "darwin"].includes(platform) || !["x64", "arm64"].includes(arch)) {
    console.error(`sendoff: there is no binary for ${platform} on ${arch}, only for Linux and macOS on x86-64 and Arm`);
  } else {
    const name = platform === "linux" ? `${names[1]} (on Alpine, ${names[0]})` : names[1];
    console.error(`sendoff: the package ${name} is missing; install its .tgz file beside sendoff-cli`);
  }
  process.exit(1);
}

module.exports = find();
