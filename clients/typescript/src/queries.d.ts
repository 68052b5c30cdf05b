// build.mjs generates this module from the repository's schema folder.

export const MESSAGE_STATUS: Record<"mysql" | "sqlite", string>;
