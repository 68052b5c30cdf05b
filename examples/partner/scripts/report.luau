--!strict
-- The barrier's continuation: every order has an answer, or the deadline has passed.

-- Keeps a spreadsheet from running the partner's text as a formula.
local function cell(value: any): string
  return (tostring(value or ""):gsub("^%s*[=+@-]", "'%0"))
end

function on_queue(_ctx: Context, continuation: Continuation)
  local batch = native.barrier.hydrate(continuation)
  if not batch then
    return
  end
  local rows = {}
  for order, outcome in batch:results() do
    local status = if outcome.ok then "accepted" else "rejected"
    table.insert(rows, { order, status, cell(outcome.result), cell(outcome.error) })
  end
  for order in batch:missing() do
    table.insert(rows, { order, "unanswered", "", "" })
  end
  local columns = { "Order", "Status", "Reference", "Reason" }
  native.bucket.Reports.put(`{batch.id}.csv`, native.csv.encode(rows, { columns = columns, delimiter = ";", bom = true }))
  native.log("info", `{batch.id}: {batch.ok_count} accepted, {batch.failed_count} rejected, {batch.missing_count} unanswered`)
end
