//! Hostile scripts and the errors that they must end with.

use sendoff_script::Code;

/// A hostile function body and its acceptable error codes.
pub(crate) struct Attack {
    pub(crate) name: &'static str,
    pub(crate) body: &'static str,
    pub(crate) ends: &'static [Code],
}

pub(crate) const CPU: &[Code] = &[Code::CpuLimit];
const MEMORY: &[Code] = &[Code::MemoryLimit];
/// Whichever comes first.
const EITHER: &[Code] = &[Code::MemoryLimit, Code::CpuLimit];
const RAISED: &[Code] = &[Code::Raised];
const JSON: &[Code] = &[Code::Json];
pub(crate) const INVALID: &[Code] = &[Code::Invalid];
const OUTPUT: &[Code] = &[Code::OutputLimit];
pub(crate) const OPS: &[Code] = &[Code::OpsLimit];
const DENIED: &[Code] = &[Code::Denied];

pub(crate) const ATTACKS: &[Attack] = &[
    // Loops.
    Attack { name: "a loop", body: "while true do end", ends: CPU },
    Attack {
        name: "a loop in pcall",
        body: "while true do pcall(function() while true do end end) end",
        ends: CPU,
    },
    Attack {
        name: "a loop in nested pcalls",
        body: "local function f() pcall(f) while true do end end while true do pcall(f) end",
        ends: CPU,
    },
    Attack {
        name: "a loop in xpcall's handler",
        body: "xpcall(error, function() while true do end end)",
        ends: CPU,
    },
    Attack {
        name: "a loop behind a caught limit",
        body: "pcall(function() while true do end end) for i = 1, 1e12 do end",
        ends: CPU,
    },
    Attack {
        name: "a return behind a caught limit",
        body: "pcall(function() while true do end end) return 'fine'",
        ends: CPU,
    },
    Attack {
        name: "a loop in a coroutine",
        body: "coroutine.wrap(function() while true do end end)()",
        ends: CPU,
    },
    Attack {
        name: "coroutines that never end",
        body: "local function f() while true do coroutine.yield() end end local c = coroutine.create(f) while true do coroutine.resume(c) end",
        ends: CPU,
    },
    Attack {
        name: "coroutines without end",
        body: "local all = {} while true do all[#all + 1] = coroutine.create(function() end) end",
        ends: EITHER,
    },
    Attack {
        name: "a loop in __index",
        body: "local t = setmetatable({}, { __index = function(t, k) return t[k + 1] end }) return t[1]",
        ends: &[Code::CpuLimit, Code::Raised],
    },
    Attack {
        name: "a loop in __tostring of an error",
        body: "error(setmetatable({}, { __tostring = function() while true do end end }))",
        ends: CPU,
    },
    Attack {
        name: "a loop in a comparison",
        body: "local t = {} for i = 1, 1000 do t[i] = i end while true do table.sort(t, function(a, b) return a > b end) end",
        ends: CPU,
    },
    Attack {
        name: "an iterator without end",
        body: "for _ in function() return 1 end do end",
        ends: CPU,
    },
    Attack {
        name: "goto by recursion",
        body: "local function f(n) return f(n + 1) end return f(0)",
        ends: &[Code::CpuLimit, Code::Raised, Code::MemoryLimit],
    },
    // Patterns and searches.
    Attack {
        name: "a pattern bomb",
        body: "return string.find(string.rep('a', 30), string.rep('a?', 30) .. string.rep('a', 30))",
        ends: CPU,
    },
    Attack {
        name: "a pattern bomb by method",
        body: "return (('a'):rep(40)):match(('a*'):rep(20) .. 'b')",
        ends: CPU,
    },
    Attack {
        name: "a gsub bomb",
        body: "return ('x'):rep(2e6):gsub('.', function(c) return c:rep(100) end)",
        ends: EITHER,
    },
    Attack {
        name: "a search of a plain text in a loop",
        body: "local s = ('a'):rep(8e6) local n = ('a'):rep(4e6) .. 'b' while true do s:find(n, 1, true) end",
        ends: CPU,
    },
    Attack {
        name: "a search without specials in a loop",
        body: "local s = ('a'):rep(8e6) local n = ('a'):rep(4e6) .. 'b' while true do string.find(s, n) end",
        ends: CPU,
    },
    Attack {
        name: "splits in a loop",
        body: "local s = ('ab'):rep(1e6) while true do string.split(s, 'aab') end",
        ends: EITHER,
    },
    // Memory.
    Attack { name: "a giant string", body: "return #string.rep('x', 1e9)", ends: MEMORY },
    Attack {
        name: "a string that doubles",
        body: "local s = 'x' while true do s = s .. s end",
        ends: EITHER,
    },
    Attack {
        name: "a table without end",
        body: "local t = {} for i = 1, 1e12 do t[i] = i end",
        ends: EITHER,
    },
    Attack {
        name: "a table of a giant size",
        body: "return table.create(1e8, 1)",
        ends: &[Code::MemoryLimit, Code::Raised],
    },
    Attack {
        name: "memory in pcall",
        body: "while true do pcall(function() return string.rep('x', 1e9) end) end",
        ends: MEMORY,
    },
    Attack {
        name: "memory caught and returned",
        body: "local ok = pcall(string.rep, 'x', 1e9) return ok",
        ends: MEMORY,
    },
    Attack {
        name: "memory in a coroutine",
        body: "local ok = coroutine.resume(coroutine.create(function() return string.rep('x', 1e9) end)) return ok",
        ends: MEMORY,
    },
    Attack {
        name: "a giant buffer",
        body: "return buffer.create(1e9)",
        ends: &[Code::MemoryLimit, Code::Raised],
    },
    Attack {
        name: "tables within tables",
        body: "local t = {} while true do t = { t } end",
        ends: EITHER,
    },
    Attack {
        name: "closures without end",
        body: "local all = {} while true do all[#all + 1] = function() return all end end",
        ends: EITHER,
    },
    Attack {
        name: "table.concat of much",
        body: "local t = {} for i = 1, 1000 do t[i] = string.rep('x', 1e5) end return table.concat(t)",
        ends: MEMORY,
    },
    // Recursion.
    Attack {
        name: "deep recursion",
        body: "local function f() return 1 + f() end return f()",
        ends: &[Code::Raised, Code::MemoryLimit],
    },
    Attack {
        name: "recursion through pcall",
        body: "local function f() pcall(f) f() end f()",
        ends: &[Code::Raised, Code::CpuLimit, Code::MemoryLimit],
    },
    Attack {
        name: "recursion through coroutines",
        body: "local function f() coroutine.wrap(f)() end f()",
        ends: &[Code::Raised, Code::MemoryLimit],
    },
    Attack {
        name: "recursion through tostring",
        body: "local t = setmetatable({}, { __tostring = function(t) return tostring(t) end }) return tostring(t)",
        ends: &[Code::Raised, Code::MemoryLimit],
    },
    // The sandbox.
    Attack { name: "loading text", body: "return loadstring('return 1')()", ends: RAISED },
    Attack { name: "loading bytecode", body: "return load('\\27Lua')()", ends: RAISED },
    Attack { name: "requiring a file", body: "require('/etc/passwd')", ends: &[Code::Invalid] },
    Attack { name: "the environment", body: "return getfenv(0)", ends: RAISED },
    Attack { name: "setting the environment", body: "setfenv(1, {})", ends: RAISED },
    Attack { name: "the file system", body: "return io.open('/etc/passwd')", ends: RAISED },
    Attack { name: "the operating system", body: "return os.execute('true')", ends: RAISED },
    Attack { name: "the debugger", body: "return debug.getinfo(1)", ends: RAISED },
    Attack { name: "the collector", body: "collectgarbage('stop')", ends: RAISED },
    Attack {
        name: "a proxy with a metatable of its own",
        body: "return newproxy(true)",
        ends: RAISED,
    },
    Attack { name: "changing a library", body: "string.rep = nil", ends: RAISED },
    Attack { name: "changing native", body: "native.log = nil", ends: RAISED },
    Attack {
        name: "changing a group of native",
        body: "native.db.get = function() return 1 end",
        ends: RAISED,
    },
    Attack { name: "changing a bucket", body: "native.bucket.In.get = nil", ends: RAISED },
    Attack {
        name: "setting a raw field of native",
        body: "rawset(native, 'log', nil)",
        ends: RAISED,
    },
    Attack {
        name: "changing the metatable of strings",
        body: "getmetatable('').__index = function() return 1 end",
        ends: RAISED,
    },
    Attack {
        name: "replacing the metatable of an error",
        body: "local _, e = pcall(native.db.get) setmetatable(e, {})",
        ends: RAISED,
    },
    Attack {
        name: "forging an error of the host's",
        body: "error({ code = 'cpu_limit', message = 'forged' })",
        ends: RAISED,
    },
    // JSON.
    Attack {
        name: "JSON nested deep",
        body: "return native.json.decode(string.rep('[', 1e6))",
        ends: JSON,
    },
    Attack {
        name: "JSON of a table that contains itself",
        body: "local t = {} t[1] = t return native.json.encode(t)",
        ends: JSON,
    },
    Attack {
        name: "JSON of many empty tables",
        body: "return native.json.decode('[' .. string.rep('{},', 2e6) .. '1]')",
        ends: EITHER,
    },
    Attack {
        name: "JSON that is too long",
        body: "return native.json.decode(string.rep('1', 17e6))",
        ends: JSON,
    },
    Attack {
        name: "JSON of a shared table, wide",
        body: "local t = {} for i = 1, 60 do t = { t, t } end return native.json.encode(t)",
        ends: &[Code::Json, Code::CpuLimit],
    },
    Attack { name: "JSON of NaN", body: "return native.json.encode(0 / 0)", ends: JSON },
    Attack { name: "JSON of a function", body: "return native.json.encode(print)", ends: JSON },
    Attack {
        name: "JSON in a loop",
        body: "local t = {} for i = 1, 1000 do t[i] = 'x' end while true do pcall(native.json.encode, t) end",
        ends: CPU,
    },
    Attack { name: "an answer that is no JSON", body: "return { print }", ends: JSON },
    // Floods.
    Attack {
        name: "a flood of reads",
        body: "for i = 1, 1e6 do native.db.get('k' .. i) end",
        ends: OPS,
    },
    Attack {
        name: "a flood of reads in pcall",
        body: "while true do pcall(native.db.get, 'k') end",
        ends: OPS,
    },
    Attack {
        name: "a flood of writes",
        body: "for i = 1, 1e6 do native.db.put('k' .. i, i) end",
        ends: OPS,
    },
    Attack {
        name: "a flood of messages",
        body: "for i = 1, 1e6 do native.queue.send('s', i) end",
        ends: OPS,
    },
    Attack {
        name: "a flood of log lines",
        body: "while true do native.log('info', 'x') end",
        ends: &[Code::CpuLimit, Code::OutputLimit],
    },
    Attack {
        name: "a flood of prints",
        body: "while true do print('x') end",
        ends: &[Code::CpuLimit, Code::OutputLimit],
    },
    Attack {
        name: "a flood of host calls",
        body: "while true do native.time.now() end",
        ends: &[Code::CpuLimit, Code::OutputLimit],
    },
    Attack {
        name: "a flood of bytes",
        body: "local s = string.rep('x', 8e6) for i = 1, 100 do native.bucket.In.put('k' .. i, s) end",
        ends: OUTPUT,
    },
    Attack {
        name: "a barrier over the limit",
        body: "local m = {} for i = 1, 5000 do m[i] = 'm' .. i end native.barrier.create({ members = m })",
        ends: OPS,
    },
    Attack {
        name: "hashing in a loop",
        body: "local s = string.rep('x', 1e6) while true do native.crypto.sha256(s) end",
        ends: CPU,
    },
    // Paths and names.
    Attack {
        name: "a path upwards",
        body: "return native.bucket.In.get('../host.db')",
        ends: INVALID,
    },
    Attack {
        name: "a path upwards in the middle",
        body: "native.bucket.In.put('a/../../x', 'x')",
        ends: INVALID,
    },
    Attack {
        name: "an absolute path",
        body: "return native.bucket.In.get('/etc/passwd')",
        ends: INVALID,
    },
    Attack { name: "a path with NUL", body: "return native.bucket.In.get('a\\0b')", ends: INVALID },
    Attack {
        name: "a hidden object",
        body: "native.bucket.In.put('.profile', 'x')",
        ends: INVALID,
    },
    Attack {
        name: "a long path",
        body: "native.bucket.In.put(string.rep('a/', 1000) .. 'b', 'x')",
        ends: &[Code::TooLarge],
    },
    Attack {
        name: "a bucket that is not there",
        body: "return native.bucket.Other.get('a')",
        ends: DENIED,
    },
    Attack {
        name: "a script's name with a topic in it",
        body: "native.queue.send('x.$script.y', 1)",
        ends: INVALID,
    },
    Attack {
        name: "another tenant's topic",
        body: "native.queue.send('../other', 1)",
        ends: INVALID,
    },
    Attack {
        name: "a request to anywhere",
        body: "native.http.post('http://169.254.169.254/latest', '')",
        ends: DENIED,
    },
    Attack {
        name: "a request with another scheme",
        body: "native.http.post('file:///etc/passwd', '')",
        ends: INVALID,
    },
    Attack {
        name: "a delay over the limit",
        body: "native.queue.send('s', 1, { delay_s = 604801 })",
        ends: INVALID,
    },
    Attack {
        name: "a key over the limit",
        body: "native.db.put(string.rep('k', 2000), 1)",
        ends: &[Code::TooLarge],
    },
    Attack { name: "an empty key", body: "native.db.put('', 1)", ends: INVALID },
    Attack {
        name: "a value over the limit",
        body: "native.db.put('k', string.rep('v', 2e6))",
        ends: &[Code::TooLarge],
    },
];
