//! Error messages: tracebacks, and raised values that are not strings.

use sendoff_script::Code;

use crate::script::fixture::Fixture;

async fn message(fixture: &Fixture, body: &str) -> String {
    fixture.run(body).await.unwrap_err().error.message
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_error_lists_the_frames_of_the_script() {
    let mut fixture = Fixture::new().await;
    fixture.tenant.limits.cpu = std::time::Duration::from_millis(200);
    fixture.tenant.limits.data_ops_max = 2;
    for failure in [
        "error('no')",
        "error({})",
        "local _ = ev.field",
        "native.db.get()",
        "string.find({}, 'x')",
        "table.sort({ 1, 'x' })",
        "while true do end",
        "string.rep('x', 1e9)",
        "for i = 1, 3 do native.db.get('k' .. i) end",
    ] {
        let body = format!(
            "local function inner() {failure} end\nlocal function outer() inner() end\nouter()"
        );
        let message = message(&fixture, &body).await;
        let frames = " (traceback: test:2 in inner, test:3 in outer, test:4 in on_callback)";
        assert!(message.ends_with(frames) && !message.contains("[native]"), "{failure}: {message}");
    }
    assert_eq!(message(&fixture, "error('no')").await, "test:2: no");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_traceback_is_bounded_and_survives_a_long_message() {
    let fixture = Fixture::new().await;
    let name = "f".repeat(5_000);
    for body in [
        "local function f() f() end\nf()",
        "local a local function b() a() end\nfunction a() b() end a()",
        "local function f() error(string.rep('\u{e9}\\n', 1e6)) end\nf()",
        &format!("local function {name}() error('no') end\n{name}()"),
    ] {
        let message = message(&fixture, body).await;
        let Some((_, frames)) = message.split_once(" (traceback: test:") else {
            panic!("{message}")
        };
        assert!(frames.len() < 260 && frames.ends_with(')'), "{message}");
        assert!(!message.contains('\n'), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_raised_table_is_readable() {
    let fixture = Fixture::new().await;
    for (body, expected) in [
        (
            "error({ a = 1.5, message = 'a \"b\"', code = 7, lines = { 3, 4 }, ['x y'] = true })",
            r#"{code = 7, message = "a \"b\"", ["x y"] = true, a = 1.5, lines = {3, 4}}"#,
        ),
        ("local t = { f = print } t.self = t error(t)", "{f = <function>, self = <cycle>}"),
        ("error({ { { { { 1 } } } } })", "{{{{{...}}}}}"),
        ("error(nil)", "nil"),
        ("error({ native.json.null, [7] = 1 })", "{null, [7] = 1}"),
        ("error(setmetatable({ id = 1 }, { __tostring = error }))", "{id = 1}"),
        ("error(setmetatable({ id = 1 }, { __tostring = function() return {} end }))", "{id = 1}"),
        (
            "local function spin() while true do end end \
             local hostile = { __index = spin, __iter = spin, __len = spin, __metatable = 1 } \
             error(setmetatable({ setmetatable({}, { __tostring = spin }) }, hostile))",
            "{{}}",
        ),
    ] {
        assert_eq!(message(&fixture, body).await, format!("test:2: {expected}"));
    }
    let own = "error(setmetatable({}, { __tostring = function() return 'own words' end }))";
    assert_eq!(message(&fixture, own).await, "own words (traceback: test:2 in on_callback)");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hostile_error_value_stays_within_the_limits() {
    let mut fixture = Fixture::new().await;
    let wide =
        "local t = string.rep('x', 4e6) for i = 1, 9 do t = table.create(1e4, t) end error(t)";
    let error = fixture.run(wide).await.unwrap_err().error;
    assert!(error.code == Code::Raised && error.message.len() < 1_100, "{error}");
    fixture.tenant.limits.cpu = std::time::Duration::from_millis(50);
    let endless = "error(setmetatable({}, { __tostring = function() while true do end end }))";
    assert_eq!(fixture.run(endless).await.unwrap_err().error.code, Code::CpuLimit);
}
