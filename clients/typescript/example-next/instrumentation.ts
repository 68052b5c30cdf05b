// Next.js calls this once per server, and never during a build.
export async function register(): Promise<void> {
  if (process.env.NEXT_RUNTIME === "nodejs") await (await import("./worker")).start();
}
