// build.mjs generates this module from the repository's schema folder.

export type QueryName = "abort-find" | "abort-insert" | "count-messages" | "keep-result" | "list-messages" | "message-details" | "message-status";

export const QUERIES: Record<QueryName, Record<"mysql" | "sqlite", string>>;
