--!strict
-- Turns an order file into a batch. The barrier, documents and request commit together.
local orders = require("./lib/orders")

local PARTNER = "http://127.0.0.1:8091"
local DEADLINE_S = 60

type Batch = { ids: { string }, documents: { string }, units: number }

local function prepare(bytes: string): Batch
  local batch: Batch = { ids = {}, documents = {}, units = 0 }
  for i, order in orders.read(bytes) do
    batch.ids[i], batch.documents[i] = order.id, orders.to_xml(order)
    batch.units += order.quantity
  end
  return batch
end

local function send(name: string, batch: Batch)
  native.barrier.create({
    id = name,
    members = batch.ids,
    continue_with = "report",
    deadline_s = DEADLINE_S,
    on_deadline = "continue",
  })
  for i, id in batch.ids do
    native.bucket.Documents.put(`{name}/{id}.xml`, batch.documents[i])
  end
  native.bucket.Documents.put(`{name}/READY`, table.concat(batch.ids, "\n"), { last = true })

  local token = native.http.login(`{PARTNER}/oauth/token`, {
    form = { grant_type = "client_credentials", client_id = "acme", client_secret = native.secret("client_secret") },
  })
  native.http.post(`{PARTNER}/batches`, { batch = name, units = batch.units }, {
    headers = { Authorization = `Bearer {token}` },
    reply = "submitted",
    context = name,
  })
end

function on_queue(_ctx: Context, file: ObjectEvent)
  local function reject(problem: string)
    native.log("warn", `{file.key} was not sent: {problem}`)
    native.bucket.Reports.put(`{file.key}.error.txt`, `{problem}\n`)
  end

  local name = file.key:match("^(%w[%w_-]*)%.[cC][sS][vV]$")
  if not name then
    return reject("the name must be letters, digits, hyphens or underscores, and end in .csv")
  end
  local bytes = native.bucket.Orders.get(file.key)
  if not bytes then
    return
  end
  local digest, sent = native.crypto.sha256(bytes), native.db.get(`sent/{name}`)
  if sent == digest then
    return native.log("info", `{name} was already sent`)
  elseif sent then
    return reject("another file was already sent under this name")
  end
  local valid, result = pcall(prepare, bytes)
  if not valid then
    local problem: any = result
    return reject(if type(problem) == "table" then problem.message else problem)
  end
  local batch = result :: Batch

  send(name, batch)
  -- A barrier expires after a week, so it cannot be the record of what was sent.
  native.db.put(`sent/{name}`, digest, { expires_s = false })
  native.bucket.Reports.delete(`{file.key}.error.txt`)
  native.log("info", `{name}: sending {#batch.ids} orders`)
end
