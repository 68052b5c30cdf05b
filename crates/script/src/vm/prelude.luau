-- What a script finds: `native`, and globals that are pure. Runs before the script, in the same VM, and
-- hands nothing of the host's to it but `native`.
local raw, control, names = ...

local error, pcall, xpcall, tostring, type, select = error, pcall, xpcall, tostring, type, select
local setmetatable, rawget, next, ipairs = setmetatable, rawget, next, ipairs
local info, traceback = debug.info, debug.traceback
local resume, wrap_coroutine, create, status = coroutine.resume, coroutine.wrap, coroutine.create, coroutine.status
local find, match, freeze, move, sort = string.find, string.match, table.freeze, table.move, table.sort
local abs, max, min = math.abs, math.max, math.min
local OUT_OF_MEMORY = "not enough memory"
-- Places that are moved at once, places that there can be, and bytes of a text that is long to compare.
local AT_ONCE, PLACES, LONG = 65536, 2 ^ 31, 1024

-- Errors of the host's.
local failures = setmetatable({}, { __mode = "k" })
local Failure = freeze({
  __tostring = function(failure)
    local where = rawget(failure, "where")
    return if where then where .. ": " .. failure.message else failure.message
  end,
  __metatable = "error",
})

local function raise(code, message)
  local where = nil
  for level = 2, 20 do
    local source, line = info(level, "sl")
    if source == nil then
      break
    end
    if source ~= control.own and line and line > 0 then
      where = source .. ":" .. line
      break
    end
  end
  local failure = setmetatable({ code = code, message = message, where = where }, Failure)
  failures[failure] = true
  error(failure, 0)
end

local function answered(told, a, ...)
  if told then
    return a, ...
  end
  raise(a, ...)
end

local function calls(host)
  return function(...)
    return answered(host(...))
  end
end

-- Whoever catches that the memory is used up is ended all the same.
local function caught(ok, problem, ...)
  if not ok then
    if problem == OUT_OF_MEMORY then
      control.out_of_memory()
    end
    control.check()
  end
  return ok, problem, ...
end

local function safe_pcall(...)
  return caught(pcall(...))
end

local function safe_xpcall(...)
  return caught(xpcall(...))
end

local function safe_resume(...)
  return caught(resume(...))
end

local function passed(ok, problem, ...)
  if not ok then
    error(problem, 0)
  end
  return problem, ...
end

local function safe_wrap(f)
  local thread = create(f)
  return function(...)
    return passed(safe_resume(thread, ...))
  end
end

-- A search for a plain text takes time that nothing interrupts; the host's is linear.
local function safe_find(s, pattern, init, plain)
  if plain or (type(pattern) == "string" and not find(pattern, "[%^%$%*%+%?%.%(%[%%%-]")) then
    return control.find(s, pattern, init)
  end
  return find(s, pattern, init)
end

local function safe_split(s, separator)
  return control.split(s, if separator == nil then "," else separator)
end

-- Luau's functions say who called them where they fail: not this file, but the script.
local function call(f, ...)
  return f(...)
end

local function as_called(ok, ...)
  if ok then
    return ...
  end
  local problem = ...
  local own = if type(problem) == "string" then match(problem, "^%[native%]:%d+: (.*)$") else nil
  error(own or problem, if own then 3 else 0)
end

-- Nothing interrupts a move, whose length is the script's to say: it is made in parts.
local function safe_move(from, first, last, to, into)
  local f, l, t = tonumber(first), tonumber(last), tonumber(to)
  local count = if f and l and t then l - f else 0
  if count < AT_ONCE and abs(f or 0) < PLACES and abs(l or 0) < PLACES then
    return as_called(pcall(call, move, from, first, last, to, into))
  end
  if not (count < PLACES and abs(f) < PLACES and abs(l) < PLACES and abs(t) < PLACES) then
    error("too many elements to move", 2)
  end
  into = if into == nil then from else into
  if into == from and t > f then
    for part = l, f, -AT_ONCE do
      local begin = max(f, part - AT_ONCE + 1)
      as_called(pcall(call, move, from, begin, part, t + (begin - f), into))
    end
  else
    for part = f, l, AT_ONCE do
      as_called(pcall(call, move, from, part, min(l, part + AT_ONCE - 1), t + (part - f), into))
    end
  end
  return into
end

local function before(one, other)
  return one < other
end

-- Nor a sort without a function of the script's, which long texts make slow.
local function safe_sort(list, comes_before)
  if comes_before == nil and type(list) == "table" then
    for place = 1, rawlen(list) do
      local value = rawget(list, place)
      if type(value) == "string" and #value > LONG then
        comes_before = before
        break
      end
    end
  end
  return as_called(pcall(call, sort, list, comes_before))
end

string.find, string.split = safe_find, safe_split
table.move, table.sort = safe_move, safe_sort
coroutine.resume, coroutine.wrap = safe_resume, safe_wrap

local native = {}
for name, host in next, raw do
  local group, own = string.match(name, "^(%w+)%.([%w_]+)$")
  if group then
    native[group] = native[group] or {}
    native[group][own] = if type(host) == "function" then calls(host) else host
  else
    native[name] = calls(host)
  end
end

-- A copy of a decoded object keeps its null fields, and that of an array its protected mark.
local null_fields, clone, getmetatable = native.json._null_fields, table.clone, getmetatable
native.json._null_fields = nil
table.clone = function(original)
  if getmetatable(original) == "array" then
    local copy = native.json.array()
    for key, value in next, original do
      copy[key] = value
    end
    return copy
  end
  local copy = as_called(pcall(call, clone, original))
  null_fields[copy] = null_fields[original]
  return copy
end

-- Buckets: `native.bucket.In.put(key, data)`.
local verbs = native.bucket or {}
local buckets = {}
for _, name in ipairs(names.buckets) do
  local bucket = {}
  for verb, call in next, verbs do
    bucket[verb] = function(...)
      return call(name, ...)
    end
  end
  buckets[name] = freeze(bucket)
end
native.bucket = setmetatable(buckets, freeze({
  __index = function(_, name)
    raise("denied", "this tenant has no bucket " .. tostring(name))
  end,
}))

-- Barriers: outcomes in pages.
local page = native.barrier._page
local member_of = native.barrier._member
native.barrier._page, native.barrier._member = nil, nil

local function outcomes(id, epoch, which)
  local members, place, after, done = nil, 0, nil, false
  return function()
    while true do
      if members then
        place += 1
        local found = members[place]
        if found then
          return found.member, found.outcome
        end
        if done then
          return nil
        end
      end
      members, after = page(id, epoch, which, after)
      place, done = 0, after == nil
    end
  end
end

local hydrate = native.barrier.hydrate
native.barrier.hydrate = function(event)
  local result = hydrate(event)
  if result == nil then
    return nil
  end
  local id, epoch = result.id, result.epoch
  result.results = function()
    return outcomes(id, epoch, "resolved")
  end
  result.failures = function()
    return outcomes(id, epoch, "failed")
  end
  result.missing = function()
    return outcomes(id, epoch, "missing")
  end
  result.get = function(self, member)
    return member_of(id, if member == nil then self else member)
  end
  return result
end

native.barrier.pending = function(id)
  return outcomes(id, nil, "pending")
end

local has_room = native.barrier._has_room
native.barrier._has_room = nil

-- Acknowledges what lies in a bucket and whose event was lost: `options.member(key)` gives the member
-- that a key is about, and its outcome. There is a second result only if more remain, because scripts
-- pass the count straight to other functions.
native.barrier.reconcile = function(id, options)
  if type(options) ~= "table" or type(options.member) ~= "function" or type(options.bucket) ~= "string" then
    raise("invalid", "barrier.reconcile(id, { bucket = name, prefix = text, member = function(key) ... end })")
  end
  for name in next, options do
    if name ~= "bucket" and name ~= "prefix" and name ~= "member" then
      raise("invalid", `barrier.reconcile: unknown option "{name}"; valid options: bucket, prefix, member`)
    end
  end
  local bucket = native.bucket[options.bucket]
  local acked, after = 0, nil
  repeat
    local keys
    keys, after = bucket.list(options.prefix or "", { after = after })
    for _, key in ipairs(keys) do
      local member, outcome = options.member(key)
      if member ~= nil then
        local _, known = member_of(id, member)
        if known == "pending" then
          if not has_room() then
            native.log("warn", `barrier.reconcile: more remain after {acked}; run it again in another call`)
            return acked, true
          end
          native.barrier.ack(id, member, outcome)
          acked += 1
        end
      end
    end
  until after == nil
  return acked
end

for _, group in next, native do
  if type(group) == "table" and not table.isfrozen(group) then
    freeze(group)
  end
end

-- Globals: what is pure stays.
local kept = {
  assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next, pairs = pairs,
  pcall = safe_pcall, rawequal = rawequal, rawget = rawget, rawlen = rawlen, rawset = rawset, select = select,
  setmetatable = setmetatable, tonumber = tonumber, tostring = tostring, type = type, typeof = typeof,
  unpack = unpack, xpcall = safe_xpcall, bit32 = bit32, buffer = buffer, coroutine = coroutine, math = math,
  string = string, table = table, utf8 = utf8, vector = vector, _VERSION = _VERSION,
}
local globals = control.globals
local gone = {}
for name in next, globals do
  gone[name] = true
end
for name in next, gone do
  globals[name] = kept[name]
end
globals.native = freeze(native)
globals.print = function(...)
  local words = {}
  for place = 1, select("#", ...) do
    words[place] = tostring((select(place, ...)))
  end
  native.log("info", table.concat(words, "\t"))
end
globals._G = globals

-- Modules. Each runs once per call and has its own globals, so it cannot define an entry point.
local resolve = calls(control.resolve)
local ModuleGlobals = freeze({ __index = globals })
-- By file: false from when a module starts, then a list of its one result.
local results: { [string]: false | { any } } = {}
local files: { [any]: string } = {}

local function why_unfinished(file: string): string
  local chain = file
  for level = 2, 1000 do
    local running = files[info(level, "f")]
    if running then
      chain = running .. " -> " .. chain
      if running == file then
        return "cyclic require: " .. chain
      end
    end
  end
  return file .. " failed or yielded when it was first required"
end

local function finish(file: string, ...: any)
  if select("#", ...) ~= 1 then
    raise("invalid", file .. " must return exactly one value")
  end
  results[file] = { ... }
end

local function require_from(from: string?): (path: string) -> any
  return function(path)
    local file = resolve(from, path)
    if results[file] == nil then
      local own = setmetatable({ require = require_from(file) }, ModuleGlobals)
      local chunk = control.load(file, own) or control.out_of_memory()
      results[file], files[chunk] = false, file
      finish(file, chunk())
    end
    local result = results[file] or raise("invalid", why_unfinished(file))
    return result[1]
  end
end
globals.require = require_from(nil)

-- Runs while the stack of the failed call still exists.
local function traced(problem: any): any
  pcall(control.trace)
  return problem
end

-- Runs a function of the script's. Returns true and its result, or false and a report of its error.
return function(f, ...)
  local ok, result = xpcall(f, traced, ...)
  if ok then
    return true, result
  end
  local printed, text = safe_pcall(tostring, result)
  local code = if failures[result] then result.code else nil
  return false, { value = result, message = if printed then text else nil, code = code }
end
