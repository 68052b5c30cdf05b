//! `require`: resolution, errors, reloading, and the sandbox around modules.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;

use sendoff_script::host::HostSettings;
use sendoff_script::{Call, Code, Event, Modules, Program, Request, ScriptError};

use crate::script::fixture::Fixture;
use crate::script::harness::{Dirs, Running, until};

/// Runs a whole script's `on_callback`, and returns its result as JSON.
async fn run(fixture: &Fixture, modules: &Modules, source: &str) -> Result<String, ScriptError> {
    let program = Program::compile("acme", "test", source).unwrap().with_modules(modules);
    let call = Call { program: Arc::new(program), ..fixture.call("", Event::None) };
    let ran = fixture.runner().run(&call).await.map_err(|failed| failed.error)?;
    Ok(ran.returned.unwrap_or_else(|| "no entry point".to_owned()))
}

async fn require(fixture: &Fixture, modules: &Modules, path: &str) -> Result<String, ScriptError> {
    run(fixture, modules, &format!("function on_callback() return require({path:?}) end")).await
}

fn write(folder: &Path, name: &str, source: &str) {
    let (path, temporary) = (folder.join(name), folder.join(".new"));
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&temporary, source).unwrap();
    fs::rename(temporary, path).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn paths_resolve_as_in_luau() {
    let fixture = Fixture::new().await;
    let modules = Modules::compile(&[
        ("lib/one.luau", "return 1"),
        ("lib/two.lua", "return require('./one') + 1"),
        ("lib/edi/init.luau", "return require('./two') + require('@self/part')"),
        ("lib/edi/part.luau", "return require('../one') * 10"),
        ("lib/init.luau", "return require('@self/one') + require('./lib/two')"),
        ("lib/no.luau", "return false"),
    ]);
    let modules = modules.unwrap();
    for (path, expected) in [
        ("./lib/two", "2"),
        ("./lib/edi", "12"),
        ("./lib/edi/../edi//./part", "10"),
        (".\\lib\\one", "1"),
        ("./lib", "3"),
        ("./lib/no", "false"),
    ] {
        assert_eq!(require(&fixture, &modules, path).await.unwrap(), expected, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_require_says_why_and_where() {
    let fixture = Fixture::new().await;
    let modules = Modules::compile(&[
        ("lib/a.luau", "return require('./b')"),
        ("lib/b.luau", "\nreturn require('./a')"),
        ("lib/broken.luau", "\n\nreturn = 1"),
        ("lib/silent.luau", "local unused = 1"),
        ("lib/twin.luau", "return 1"),
        ("lib/twin/init.lua", "return 2"),
        ("lib/up.luau", "return require('../../other/lib/a')"),
    ]);
    let modules = modules.unwrap();
    let cycle = "lib/b.luau:2: cyclic require: lib/a.luau -> lib/b.luau -> lib/a.luau";
    for (path, code, why) in [
        ("./lib/a", Code::Invalid, cycle),
        ("./lib/broken", Code::Syntax, "test:1: lib/broken.luau:3: "),
        ("./lib/silent", Code::Invalid, "lib/silent.luau must return exactly one value"),
        ("./lib/twin", Code::Invalid, "both lib/twin.luau and lib/twin/init.lua exist"),
        ("./lib/x", Code::NotFound, "test:1: require(\"./lib/x\"): there is no module lib/x.luau"),
        ("./lib/a.luau", Code::NotFound, "omit the file extension"),
        ("./lib/twin/init", Code::NotFound, "by its folder's name"),
        ("./test", Code::NotFound, "modules must be in lib/"),
        ("lib/a", Code::Invalid, "must start with ./ or ../"),
        ("/lib/a", Code::Invalid, "must start with ./ or ../"),
        ("@lib/a", Code::Invalid, "the only alias is @self"),
        ("./lib/../../lib/a", Code::Denied, "leaves the tenant's folder"),
        ("./lib/up", Code::Denied, "lib/up.luau:1: "),
        (&"./".repeat(300), Code::Invalid, "too long"),
    ] {
        let error = require(&fixture, &modules, path).await.unwrap_err();
        assert!(error.code == code && error.message.contains(why), "{path}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_module_runs_once_per_call_with_its_own_globals() {
    let fixture = Fixture::new().await;
    let modules = Modules::compile(&[
        ("lib/count.luau", "leaked = true\nreturn { n = 0, saw = secret or 'nothing' }"),
        ("lib/again.luau", "return require('./count')"),
        ("lib/entry.luau", "function on_callback() return 'module' end\nreturn 1"),
        ("lib/fails.luau", "require('./count').n += 100\nerror('no')"),
    ]);
    let modules = modules.unwrap();
    let source = "secret = 'mine'
        function on_callback()
          require('./lib/count').n += 1
          require('./lib/again').n += 1
          assert(not pcall(require, './lib/fails'))
          local _, second = pcall(require, './lib/fails')
          assert(string.find(second.message, 'first required'))
          return { require('./lib/count').n, require('./lib/count').saw, leaked == nil }
        end";
    for _ in 0..2 {
        assert_eq!(run(&fixture, &modules, source).await.unwrap(), r#"[102,"nothing",true]"#);
    }
    let ran = run(&fixture, &modules, "require('./lib/entry')").await;
    assert_eq!(ran.unwrap(), "no entry point");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_may_define_its_own_require() {
    let fixture = Fixture::new().await;
    let modules = [("lib/a.luau", "return require('./b')"), ("lib/b.luau", "return 'b'")];
    let source = "local builtin = require
        function require(name) return 'own ' .. name end
        function on_callback() return { require('x'), builtin('./lib/a') } end";
    let ran = run(&fixture, &Modules::compile(&modules).unwrap(), source).await;
    assert_eq!(ran.unwrap(), r#"["own x","b"]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_module_has_the_sandbox_and_limits_of_its_script() {
    let mut fixture = Fixture::new().await;
    fixture.tenant.limits.cpu = std::time::Duration::from_millis(200);
    for (body, code) in [
        ("while true do pcall(function() while true do end end) end", Code::CpuLimit),
        ("return string.rep('x', 1e9)", Code::MemoryLimit),
        ("for i = 1, 1e6 do native.db.put('k' .. i, i) end", Code::OpsLimit),
        ("native.log = nil", Code::Raised),
        ("_G.on_callback = print", Code::Raised),
        ("return getfenv(0)", Code::Raised),
        ("return loadstring('return 1')", Code::Raised),
        ("return debug.traceback()", Code::Raised),
        ("return os.time()", Code::Raised),
        ("return require({})", Code::Invalid),
    ] {
        fixture.tenant.limits.data_ops_max = 5;
        let source = format!("native.queue.send('s', 1)\n{body}");
        let modules = Modules::compile(&[("lib/m.luau", &source)]).unwrap();
        let error = require(&fixture, &modules, "./lib/m").await.unwrap_err();
        assert!(error.code == code && error.message.contains("lib/m.luau:2"), "{body}: {error}");
    }
    assert_eq!(fixture.pending().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_link_leaves_the_folder() {
    let (fixture, dirs) = (Fixture::new().await, Dirs::new());
    let (own, other) = (dirs.path("acme"), dirs.path("other"));
    write(&other, "lib/keys.luau", "return 'theirs'");
    // A Kubernetes volume links each top-level entry into a hidden folder.
    write(&own, "..data/lib/good.luau", "return 'mine'");
    write(&own, "uploads/file.luau", "return 'uploaded'");
    symlink("..data/lib", own.join("lib")).unwrap();
    symlink("good.luau", own.join("lib/alias.luau")).unwrap();
    symlink(other.join("lib/keys.luau"), own.join("lib/file.luau")).unwrap();
    symlink(other.join("lib"), own.join("lib/folder")).unwrap();
    symlink(".", own.join("lib/loop")).unwrap();
    let modules = Modules::read(&own).unwrap();
    assert_eq!(require(&fixture, &modules, "./lib/alias").await.unwrap(), r#""mine""#);
    for (path, code) in [
        ("./lib/file", Code::Denied),
        ("./lib/folder/keys", Code::Denied),
        ("../other/lib/keys", Code::Denied),
        ("./lib/loop/good", Code::Invalid),
        ("./uploads/file", Code::NotFound),
    ] {
        assert_eq!(require(&fixture, &modules, path).await.unwrap_err().code, code, "{path}");
    }
    fs::remove_file(own.join("lib")).unwrap();
    symlink(other.join("lib"), own.join("lib")).unwrap();
    let error = require(&fixture, &Modules::read(&own).unwrap(), "./lib/keys").await.unwrap_err();
    assert_eq!(error.code, Code::Denied);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_and_size_of_modules_are_limited() {
    let (fixture, dirs) = (Fixture::new().await, Dirs::new());
    let folder = dirs.path("acme");
    let sized = |n: u32, bytes| {
        fs::File::create(folder.join(format!("lib/{n}.luau"))).unwrap().set_len(bytes).unwrap();
    };
    write(&folder, "lib/good.luau", "return 1");
    sized(0, 64 << 20);
    let modules = Modules::read(&folder).unwrap();
    assert_eq!(require(&fixture, &modules, "./lib/good").await.unwrap(), "1");
    assert_eq!(require(&fixture, &modules, "./lib/0").await.unwrap_err().code, Code::TooLarge);
    (0..8).for_each(|n| sized(n, 1 << 20));
    assert!(Modules::read(&folder).unwrap_err().to_string().contains("the limit is 8388608"));
    (0..256).for_each(|n| sized(n, 0));
    assert!(Modules::read(&folder).unwrap_err().to_string().contains("257 modules"));
    Modules::compile(&[("default.luau", "return 1")]).unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_reloads_modules_and_keeps_the_last_good_version() {
    let (fixture, dirs) = (Fixture::new().await, Dirs::new());
    let script = |tag| format!("function on_callback() return '{tag}' .. require('./lib/m') end");
    let mut resident = dirs.resident("acme", &script("a"));
    resident.tenant.limits = fixture.tenant.limits.clone();
    let folder = resident.scripts.clone();
    write(&folder, "lib/m.luau", "function on_callback() return 'module' end return 1");
    let host = Running::begin(&fixture.store, vec![resident], &HostSettings::default());
    let call = async |name: &str| {
        let (name, method) = (name.to_owned(), "POST".to_owned());
        let (query, headers, body) = Default::default();
        let answer = host.callbacks.call("acme", Request { name, method, query, headers, body });
        answer.await.map(|answer| answer.map(|answer| answer.body))
    };
    let returns = async |text: &str| call("default").await.unwrap().unwrap() == text;
    assert!(returns("a1").await);
    for name in ["m", "lib/m", "lib/m.luau", "lib"] {
        assert_eq!(call(name).await, Ok(None), "{name}");
    }
    write(&folder, "lib/m.luau", "return 22");
    until("the module is reloaded", async || returns("a22").await).await;
    write(&folder, "lib/m.luau", "return = 333");
    write(&folder, "default.lua", &script("bb"));
    until("the broken module was seen", async || returns("bb22").await).await;
    fs::remove_file(folder.join("lib/m.luau")).unwrap();
    let is_gone = async || call("default").await.is_err_and(|error| error.code == Code::NotFound);
    until("the module is gone", is_gone).await;
    host.end().await;
}
