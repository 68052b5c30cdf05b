//! Hostile scripts that make one host or Luau library call do a lot of work.

use sendoff_script::Code;

use super::attacks::{Attack, CPU, OPS};

/// Whichever comes first.
const SLOW_JSON: &[Code] = &[Code::Json, Code::CpuLimit];

pub(crate) const ON_THE_HOST: &[Attack] = &[
    Attack {
        name: "members that are one long text",
        body: "native.barrier.create({ id = 'b', members = table.create(900, string.rep('x', 4e6)) })",
        ends: &[Code::TooLarge],
    },
    Attack {
        name: "a million members",
        body: "native.barrier.create({ id = 'b', members = table.create(1e6, 'x') })",
        ends: OPS,
    },
    Attack {
        name: "a table that contains itself under a long name",
        body: "local t = {} t[string.rep('x', 4e6)] = t native.json.encode(t)",
        ends: SLOW_JSON,
    },
    Attack {
        name: "a text that is six times as long as JSON",
        body: "native.json.encode(string.rep('\\1', 4e6))",
        ends: SLOW_JSON,
    },
    Attack {
        name: "a move of two thousand million places",
        // Luau skips the empty places of a smaller table.
        body: "table.move(table.create(4e4, 1), 1, 2e9, 1e6, {})",
        ends: CPU,
    },
    Attack {
        name: "a sort of long texts that are nearly the same",
        body: "local t, x = {}, string.rep('x', 2e6) for i = 1, 6 do t[i] = x .. i end for i = 7, 2e5 do t[i] = t[i % 6 + 1] end table.sort(t)",
        ends: CPU,
    },
];
