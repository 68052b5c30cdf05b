--!strict
-- Records the partner's answers, which arrive as XML files or as JSON callbacks.

-- Retrying does not help an answer that is late or names no order of ours.
local PERMANENT = { conflict = true, expired = true, cancelled = true, not_found = true, unknown_member = true }

-- An order's first answer wins, so a duplicate changes nothing.
local function record(batch: string, order: string, status: string, reference: any, reason: any)
  local outcome: Outcome = { ok = status == "accepted", result = reference, error = reason }
  local recorded, ack: any = pcall(native.barrier.ack, batch, order, outcome)
  if not recorded and not PERMANENT[ack.code] then
    error(ack)
  elseif not recorded then
    native.log("warn", `{batch}: ignored an answer for {order}: {ack.message}`)
  elseif ack.duplicate then
    native.log(if ack.conflict then "warn" else "info", `{batch}: {order} was already answered`)
  end
end

-- An unreadable file raises, and is quarantined unless the partner replaces it.
function on_queue(_ctx: Context, file: ObjectEvent)
  local bytes = native.bucket.Answers.get(file.key)
  if not bytes then
    return
  end
  local answer, text = native.xml.decode(bytes), native.xml.text
  local batch, order, status = text(answer, "@batch"), text(answer, "@order"), text(answer, "Status")
  assert(batch and order and status, "an answer needs a batch, an order and a status")
  record(batch, order, status, text(answer, "Reference"), text(answer, "Reason"))
end

-- The host has already checked the signature.
function on_callback(_ctx: Context, request: Request): Answer
  local decoded, answer = pcall(function()
    return native.json.decode(request.body)
  end)
  local function has(field: string): boolean
    return decoded and type(answer) == "table" and type(answer[field]) == "string"
  end
  if not (has("batch") and has("order") and has("status")) then
    return { status = 400, body = "expected JSON with a batch, an order and a status" }
  end
  record(answer.batch, answer.order, answer.status, answer.reference, answer.error)
  return { status = 204 }
end
