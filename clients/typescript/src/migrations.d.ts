// build.mjs generates this module from the repository's schema folder.

import type { Dialect } from "./drivers/driver.js";

export const migrations: Record<Dialect, { version: number; statements: string[] }[]>;
