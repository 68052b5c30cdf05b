import type { NextConfig } from "next";

export default {
  output: "standalone",
  // Sendoff looks for its binary at run time, which the bundler cannot follow.
  serverExternalPackages: ["sendoff"],
  outputFileTracingIncludes: { "/*": ["./node_modules/sendoff-cli-*/**"] },
  // Not needed for Sendoff. It keeps the tests from checking online for a newer Next.js.
  experimental: { agentUpgrade: false },
} satisfies NextConfig;
