--!strict
-- Handles the response to a batch's request, or its final failure.

function on_queue(_ctx: Context, response: HttpResponse)
  local batch: string = response.context
  if response.ok then
    return native.log("info", `{batch}: the partner took the batch`)
  end
  local status = response.status
  local problem = if status then `{response.error}: {response.body:sub(1, 200)}` else response.error
  native.log("warn", `{batch}: {problem}`)
  -- A rejected login has no status and is not retried. After a timeout or a 5xx, the partner may
  -- have the batch, so its answers or the deadline decide.
  local refused = if status then status >= 300 and status < 500 else response.attempts == 1
  if refused then
    for order in native.barrier.pending(batch) do
      native.barrier.ack(batch, order, { ok = false, error = problem })
    end
  end
end
