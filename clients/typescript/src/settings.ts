// Process-wide defaults.

import { invalid } from "./errors.js";
import { shared } from "./shared.js";
import { checkName, checkNonEmpty, checkOptions } from "./validate.js";

export interface Settings {
  /** The name of the sending service. Default `app`. */
  source: string;
  /** The PostgreSQL schema of Sendoff's tables. Default `sendoff`. */
  schema: string;
  /** The largest body that is sent or received. Default 16 MiB. */
  bodyBytesMax: number;
  /** Turns a message's `json` into text. The default refuses values that `JSON.stringify` would lose. */
  jsonEncoder?: ((value: unknown) => string) | undefined;
}

export const settings = shared<Settings>("settings", { source: "app", schema: "sendoff", bodyBytesMax: 16 << 20, jsonEncoder: undefined });

/** Changes the given settings for the whole process. */
export function configure(changes: Partial<Settings>): void {
  checkOptions("the settings", changes, Object.keys(settings));
  const { source = settings.source, schema = settings.schema, bodyBytesMax = settings.bodyBytesMax } = changes;
  checkName("the source", source);
  checkNonEmpty("the schema", schema, 63);
  if (!Number.isSafeInteger(bodyBytesMax) || bodyBytesMax < 0) throw invalid("bodyBytesMax must be a whole number");
  const { jsonEncoder } = { ...settings, ...changes };
  if (jsonEncoder !== undefined && typeof jsonEncoder !== "function") throw invalid("jsonEncoder must be a function");
  Object.assign(settings, { source, schema, bodyBytesMax, jsonEncoder });
}
