// Checks a body with a validator that implements Standard Schema.

import { invalid, Reject } from "./errors.js";

/** A schema of Zod, Valibot, ArkType or any other library that implements Standard Schema. */
export interface StandardSchema<T = unknown> {
  readonly "~standard": { readonly validate: (value: unknown) => Checked<T> | Promise<Checked<T>> };
}

type Checked<T> = { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

const ISSUES_MAX = 10;

export function checkBody<T>(schema: StandardSchema<T>, body: unknown, canWait: boolean): T | Promise<T> {
  if (typeof schema?.["~standard"]?.validate !== "function") throw invalid("the schema must implement Standard Schema");

  const checked = schema["~standard"].validate(body);
  if (!("then" in checked)) return outputOf(checked);
  if (canWait) return checked.then(outputOf);

  checked.catch(() => {});
  throw invalid("the schema is asynchronous; use await message.json(schema, { async: true })");
}

function outputOf<T>(checked: Checked<T>): T {
  if (!checked.issues) return checked.value;

  const issues = [...checked.issues].slice(0, ISSUES_MAX).map(({ message, path = [] }) => {
    const steps = Array.from(path, (step) => String(typeof step === "object" ? step.key : step));
    return `${["body", ...steps].join(".")}: ${message}`;
  });
  // Both messages and paths can quote the body. Loggers skip a property that is not enumerable.
  throw Object.defineProperty(new Reject("the body does not match the schema", { undecodable: true }), "issues", { value: issues });
}
