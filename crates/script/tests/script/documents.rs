//! What the tests of CSV, XML and dates share, and the sandbox's limits on them.

use std::time::Duration;

use sendoff_script::Code;

use crate::script::fixture::Fixture;

const LOCALS: &str = "local csv, xml, time = native.csv, native.xml, native.time";
/// Stands for a partner's data, which no error may quote.
const PAYLOAD: &str = "hush";

/// Creates a fixture whose time limit does not depend on the machine's speed.
pub(crate) async fn fixture() -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.tenant.limits.cpu = Duration::from_secs(50);
    fixture
}

/// Runs a function body, and returns its result as JSON.
pub(crate) async fn returns(fixture: &Fixture, body: &str) -> String {
    fixture.returns(&format!("{LOCALS} {body}")).await
}

/// Checks that each expression gives its JSON.
pub(crate) async fn assert_gives(cases: &[(&str, &str)]) {
    let fixture = fixture().await;
    for (luau, json) in cases {
        assert_eq!(returns(&fixture, &format!("return ({luau})")).await, *json, "{luau}");
    }
}

/// Checks that each call fails with a message that has the given part and no payload.
pub(crate) async fn assert_refuses(code: Code, cases: &[(&str, &str)]) {
    let fixture = fixture().await;
    for (luau, part) in cases {
        let Err(failed) = fixture.run(&format!("{LOCALS} {luau}")).await else {
            panic!("{luau} is accepted");
        };
        let message = &failed.error.message;
        assert_eq!(failed.error.code, code, "{luau}: {message}");
        assert!(message.contains(part) && !message.contains(PAYLOAD), "{luau}: {message}");
    }
}

/// A tree of 2^100 elements, made of 100 tables.
const HUGE_TREE: &str = "local tree = { name = 'a' }
    for _ = 1, 100 do tree = { name = 'a', children = { tree, tree } } end";

async fn assert_ends(fixture: &Fixture, code: Code, call: &str) {
    let body = format!("{LOCALS} {HUGE_TREE} native.db.put('k', 1) pcall(function() {call} end)");
    let Err(failed) = fixture.run(&body).await else { panic!("{call} returned") };
    assert_eq!(failed.error.code, code, "{call}: {failed}");
    assert_eq!(fixture.returns("return #native.db.query('')").await, "0", "{call}");
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_work_ends_at_the_cpu_limit() {
    let mut fixture = fixture().await;
    fixture.tenant.limits.cpu = Duration::from_millis(30);
    for call in [
        "xml.find(tree, '//b')",
        "xml.find_all(tree, '//@b')",
        "xml.text(tree)",
        "xml.encode(tree)",
        "local row = { a = 1 } for i = 1, 1e4 do row['k' .. i] = 1 end
         csv.encode(table.create(5e5, row), { columns = { 'a' } })",
    ] {
        assert_ends(&fixture, Code::CpuLimit, call).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn results_and_buffers_count_against_the_memory_limit() {
    let mut fixture = fixture().await;
    fixture.tenant.limits.memory_bytes = 2 << 20;
    let long = "string.rep('x', 1e5)";
    for call in [
        "csv.decode(string.rep('a,b\\n', 2e5), { header = false })",
        "xml.decode('<a>' .. string.rep('<b/>', 1e5) .. '</a>')",
        "xml.find_all(tree, '//a')",
        "csv.encode({}) buffer.create(3e6)",
        "pcall(xml.decode, '<') buffer.create(3e6)",
        // These would fail for other reasons if only the VM's memory counted.
        &format!("csv.encode(table.create(200, {{ {long} }}))"),
        &format!("xml.encode({{ name = 'a', children = table.create(200, {long}) }})"),
        &format!("xml.text({{ name = 'a', children = table.create(200, {long}) }})"),
        "xml.decode(string.rep('\\128', 6e5), { encoding = 'windows-1252' })",
        "csv.decode(buffer.create(1.2e6), { skip_lines = 1 })",
    ] {
        assert_ends(&fixture, Code::MemoryLimit, call).await;
    }
    let released = format!(
        "local rows = table.create(5, {{ {long} }}) rows[6] = {{ print }}
         for _ = 1, 10 do assert(not pcall(csv.encode, rows)) end
         return buffer.len(buffer.create(1.2e6))"
    );
    assert_eq!(returns(&fixture, &released).await, "1200000");
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_does_not_use_up_the_memory_limit() {
    let mut fixture = fixture().await;
    fixture.tenant.limits.memory_bytes = 4 << 20;
    let body = "return #xml.decode('<a>' .. string.rep('<b>1</b>', 5000) .. '</a>').children";
    assert_eq!(returns(&fixture, body).await, "5000");
}

#[tokio::test(flavor = "multi_thread")]
async fn size_and_depth_are_limited() {
    let cycle = "local a = { name = 'a' } a.children = { a, a }";
    let attributes = "local t = {} for i = 1, 1025 do t[i] = `xmlns{i}='u'` end";
    let cases = [
        ("csv.decode(string.rep('x', 2^24 + 1))", "exceeds 16 MiB"),
        ("xml.decode(string.rep('x', 2^24 + 1))", "exceeds 16 MiB"),
        ("csv.encode(table.create(200, { string.rep('x', 1e5) }))", "exceeds 16 MiB"),
        ("csv.decode('a\\n' .. string.rep(',', 1e6))", "line 2: the row has more than 16384"),
        ("csv.encode({ { [1e9] = 1 } })", "row 1: more than 16384 fields"),
        ("xml.decode(string.rep('<a>\\n', 1e4))", "line 129: elements are nested deeper than 128"),
        ("xml.decode(`<{string.rep('a', 1025)}/>`)", "line 1: a name"),
        (&format!("{attributes} xml.decode(`<a {{table.concat(t, ' ')}}/>`)"), "1024 attributes"),
        (
            r#"xml.decode(string.rep('<a xmlns="u" xmlns:b="u" xmlns:c="u">', 99))"#,
            "256 namespaces",
        ),
        (&format!("{cycle} xml.encode(a)"), "may contain itself"),
        (&format!("{cycle} xml.text(a)"), "deeper than 128"),
        (&format!("{cycle} xml.find(a, '//b')"), "deeper than 128"),
    ];
    assert_refuses(Code::TooLarge, &cases).await;
    assert_gives(&[
        ("#xml.encode(xml.decode(string.rep('<a>', 128) .. string.rep('</a>', 128)))", "932"),
        ("#csv.decode(string.rep(',', 16383) .. 'a\\n' .. string.rep(',', 16383) .. 1)", "1"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn entities_are_never_resolved() {
    let folder = tempfile::tempdir().unwrap();
    let (file, dtd) = (folder.path().join("private"), folder.path().join("private.dtd"));
    std::fs::write(&file, PAYLOAD).unwrap();
    std::fs::write(&dtd, format!("<!ENTITY e '{PAYLOAD}'>")).unwrap();
    let (file, dtd) = (file.display(), dtd.display());
    let laughs: String =
        (0..30).map(|n| format!("<!ENTITY e{} '&e{n};&e{n};&e{n};'>", n + 1)).collect();
    for doctype in [
        format!("[<!ENTITY e SYSTEM 'file://{file}'>]"),
        format!("SYSTEM 'file://{dtd}'"),
        format!("[<!ENTITY % p SYSTEM 'file://{dtd}'> %p;]"),
        format!("[<!ENTITY e0 'ha'>{laughs}<!ENTITY e '&e30;'>]"),
    ] {
        let decode = |root: &str| format!("xml.decode(\"<!DOCTYPE a {doctype}>\\n{root}\")");
        let cases = [(&*decode("<a>&e;</a>"), "line 2: an &"), (&decode("<a b='&e;'/>"), "line 2")];
        assert_refuses(Code::Invalid, &cases).await;
        assert_gives(&[(&format!("{}.text", decode("<a>1</a>")), "\"1\"")]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_metamethod_runs_inside_the_host() {
    let body = "local trap = { __index = error, __len = error, __iter = error, __tostring = error }
        local function t(value) return setmetatable(value, trap) end
        local a = t{ name = 'a', attributes = t{}, children = t{ t{ name = 'b' } } }
        return { xml.encode(a, t{ declaration = false }), xml.text(a, 'b', t{}),
                 csv.encode(t{ t{ x = 1 } }, t{ columns = t{ 'x', 'y' } }) }";
    assert_eq!(returns(&fixture().await, body).await, r#"["<a><b/></a>","","x,y\r\n1,\r\n"]"#);
}
