--!strict
local SCRIPTS: { [string]: string } = { Orders = "send", Answers = "answer" }

function on_route(_ctx: Context, event: ObjectEvent): string?
  return SCRIPTS[event.bucket]
end
