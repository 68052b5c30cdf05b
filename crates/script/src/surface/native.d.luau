-- Types for the Sendoff script API. Times are Unix seconds; bytes are strings or buffers.
-- Functions raise errors with a stable `code` and a `message`.

type Bytes = string | buffer

export type Context = { tenant: string, script: string, id: string?, source: string? }

export type ObjectEvent = { bucket: string, key: string, size: number, etag: string }

export type ForeignEvent = {
  source: string,
  id: string,
  topic: string,
  key: string?,
  headers: { [string]: string },
  body: string,
}

-- The event of a barrier's `continue_with` script. Pass it to `barrier.hydrate`.
export type Continuation = { tenant: string, barrier: string, epoch: number, reason: string }

export type Request = {
  name: string,
  method: string,
  query: string,
  headers: { [string]: string },
  body: string,
}

-- The response of `on_callback`. It may also return a string body, nil for 204, or a value to send as JSON.
export type Answer = { status: number?, headers: { [string]: string }?, body: any? }

export type Outcome = { ok: boolean?, error: any?, result: any?, run: string? }

export type KnownOutcome = { ok: boolean, error: string?, result: any?, at: number, channel: string }

export type Ack = {
  duplicate: boolean,
  complete: boolean,
  -- Nil if it would need counting; use `barrier.status` for that.
  remaining: number?,
  conflict: boolean,
  winner: KnownOutcome?,
}

export type Created = { existing: boolean, differs: boolean, complete: boolean }

export type Changed = { members: number, complete: boolean, epoch: number }

export type BarrierStatus = {
  id: string,
  total: number,
  resolved: number,
  pending: number,
  failed: number,
  missing: number,
  complete: boolean,
  overdue: boolean,
  dispatched: boolean?,
  state: string,
  reason: string?,
  epoch: number,
  run: string,
  sealed: boolean,
  created_at: number,
  deadline_at: number?,
  completed_at: number?,
  last_ack_at: number?,
  expires_at: number,
  continue_with: string?,
}

export type BarrierResult = {
  id: string,
  state: any,
  ended: string,
  reason: string?,
  epoch: number,
  total: number,
  ok_count: number,
  failed_count: number,
  missing_count: number,
  created_at: number,
  completed_at: number?,
  results: (self: BarrierResult) -> () -> (string?, KnownOutcome),
  failures: (self: BarrierResult) -> () -> (string?, KnownOutcome),
  missing: (self: BarrierResult) -> () -> string?,
  get: (self: BarrierResult, member: string | number) -> (KnownOutcome?, string?),
}

-- A list of names, or one list for each group of the policy.
export type Members = { string } | { number } | { [string]: { string } } | { [string]: { number } }

export type BarrierPlan = {
  id: string?,
  members: Members,
  continue_with: string?,
  state: any?,
  deadline_s: number?,
  on_deadline: ("mark" | "continue")?,
  policy: any?,
  sealed: boolean?,
  strict: boolean?,
  parent: { id: string, member: string }?,
  -- BUCKET/PREFIX, listed before the deadline closes the barrier.
  probe: string?,
}

-- A table is sent as JSON.
export type HttpBody = Bytes | { [any]: any } | nil

export type HttpParameters = { [string]: string | number | boolean | { string | number | boolean } }

export type SignatureScheme = "github" | "shopify" | "slack" | "stripe" | "standard-webhooks" | {
  header: string,
  algorithm: ("sha1" | "sha256" | "sha512")?,
  encoding: ("hex" | "base64")?,
  prefix: string?,
  payload: string?,
  timestamp_header: string?,
  timestamp_prefix: string?,
}

export type HttpOptions = {
  headers: { [string]: string }?,
  query: HttpParameters?,
  basic: { user: string, password: string?, form_encoded: boolean? }?,
  -- In place of a body.
  form: HttpParameters?,
  -- For `delete`; the other methods take it as an argument.
  body: HttpBody,
  sign: { secret: string, scheme: SignatureScheme }?,
  key: string?,
  reply: string?,
  context: any?,
  attempts: number?,
}

export type LoginOptions = {
  headers: { [string]: string }?,
  query: HttpParameters?,
  basic: { user: string, password: string?, form_encoded: boolean? }?,
  form: HttpParameters?,
  body: HttpBody,
  token_field: string?,
  token_header: string?,
}

-- The event of a request's reply script.
export type HttpResponse = {
  id: string,
  ok: boolean,
  status: number?,
  headers: { [string]: string },
  body: string,
  truncated: boolean,
  error: string?,
  attempts: number,
  context: any,
}

export type Item = { key: string, value: any, version: string }

export type CsvReading = {
  header: boolean?,
  columns: { string }?,
  required: { string }?,
  delimiter: string?,
  encoding: string?,
  skip_lines: number?,
  quotes: boolean?,
  ragged: boolean?,
  trim: boolean?,
}

-- `lines[i]` is the line on which row `i` starts.
export type CsvInfo = { columns: { string }, lines: { number }, delimiter: string }

export type CsvWriting = {
  columns: { string }?,
  header: boolean?,
  delimiter: string?,
  line_ending: string?,
  quote_all: boolean?,
  -- Keeps text from being run as a formula.
  spreadsheet: boolean?,
  encoding: string?,
  bom: boolean?,
}

-- A decoded element. Only mixed content has strings among its children.
export type XmlElement = {
  name: string,
  namespace: string?,
  prefix: string?,
  attributes: { [string]: string },
  text: string?,
  children: { XmlElement | string },
  line: number,
}

export type XmlWriting = {
  indent: number?,
  encoding: string?,
  declaration: boolean?,
  doctype: { system: string, public: string? }?,
}

export type XmlPrefixes = { [string]: string }

export type TimeParsing = { format: string?, zone: string?, ambiguous: ("compatible" | "earlier" | "later" | "reject")? }

export type Bucket = {
  get: (key: string) -> string?,
  put: (key: string, data: Bytes, options: { last: boolean? }?) -> (),
  delete: (key: string, options: { etag: string? }?) -> (),
  exists: (key: string) -> boolean,
  list: (prefix: string?, options: { limit: number?, after: string? }?) -> ({ string }, string?),
}

declare native: {
  barrier: {
    create: (plan: BarrierPlan) -> (string, Created),
    ack: (id: string, member: string | number, outcome: Outcome?) -> Ack,
    hydrate: (event: any) -> BarrierResult?,
    status: (id: string) -> BarrierStatus?,
    pending: (id: string) -> () -> string?,
    grow: (id: string, members: Members) -> Changed,
    seal: (id: string) -> Changed,
    cancel: (id: string) -> Changed,
    exclude: (id: string, member: string | number) -> Changed,
    reopen: (id: string, members: ({ string } | { number })?) -> Changed,
    reconcile: (
      id: string,
      options: { bucket: string, prefix: string?, member: (key: string) -> (string?, Outcome?) }
    ) -> (number, boolean?),
  },
  db: {
    get: (key: string) -> (any, string?),
    put: (key: string, value: any, options: { expires_s: (number | false)? }?) -> string,
    put_if_absent: (key: string, value: any, options: { expires_s: (number | false)? }?) -> (boolean, string?),
    compare_and_set: (
      key: string,
      version: string?,
      value: any,
      options: { expires_s: (number | false)? }?
    ) -> (boolean, string?),
    delete: (key: string) -> (),
    query: (prefix: string, options: { limit: number?, after: string? }?) -> ({ Item }, string?),
  },
  bucket: { [string]: Bucket },
  queue: {
    send: (script: string, message: any, options: { delay_s: number?, key: string? }?) -> string,
  },
  -- A placeholder that requests and `crypto` replace with the secret. Valid in this call only.
  secret: (name: string) -> string,
  http: {
    get: (url: string, options: HttpOptions?) -> string,
    head: (url: string, options: HttpOptions?) -> string,
    delete: (url: string, options: HttpOptions?) -> string,
    post: (url: string, body: HttpBody, options: HttpOptions?) -> string,
    put: (url: string, body: HttpBody, options: HttpOptions?) -> string,
    patch: (url: string, body: HttpBody, options: HttpOptions?) -> string,
    login: (url: string, options: LoginOptions) -> string,
  },
  json: {
    encode: (value: any) -> string,
    decode: (text: Bytes, options: { integers: ("number" | "string")? }?) -> any,
    array: (value: any?) -> any,
    null: any,
  },
  csv: {
    decode: (document: Bytes, options: CsvReading?) -> ({ { [any]: string } }, CsvInfo),
    encode: (rows: { any }, options: CsvWriting?) -> string,
  },
  xml: {
    decode: (document: Bytes, options: { encoding: string? }?) -> XmlElement,
    -- The element has the fields of an `XmlElement`, of which only `name` is required.
    encode: (element: any, options: XmlWriting?) -> string,
    -- A path that ends in an attribute finds strings.
    find: (element: XmlElement, path: string, prefixes: XmlPrefixes?) -> XmlElement?,
    find_all: (element: XmlElement, path: string, prefixes: XmlPrefixes?) -> { XmlElement },
    text: (element: XmlElement | string, path: string?, prefixes: XmlPrefixes?) -> string?,
  },
  log: (level: "debug" | "info" | "warn" | "error", message: string) -> (),
  time: {
    now: () -> number,
    iso: (time: number?) -> string,
    parse: (text: string, options: TimeParsing?) -> number,
    format: (time: number, options: { format: string?, zone: string? }?) -> string,
  },
  uuid: {
    v4: () -> string,
    v7: () -> string,
  },
  base64: {
    encode: (data: Bytes, options: { url: boolean? }?) -> string,
    decode: (text: Bytes, options: { url: boolean? }?) -> string,
  },
  crypto: {
    sha256: (data: Bytes, options: { raw: boolean? }?) -> string,
    hmac_sha256: (key: Bytes, data: Bytes, options: { raw: boolean? }?) -> string,
    equal: (one: Bytes, other: Bytes) -> boolean,
  },
}
