//! Topic patterns with what only looks like a wildcard.

use serde_json::json;

use crate::program::folder::Folder;
use crate::program::http::{log_in, text_with};
use crate::program::monitoring::listening_port;
use crate::program::worker::{Application, TOKEN, configure, run, start};

const REFUSAL: &str = "is not a wildcard";

#[test]
fn commands_routes_and_overrides_refuse_a_false_wildcard() {
    let route = "target.out.to = 'file:out.jsonl'\n[[route]]\ntopics = 'orders.#'\ntarget = 'out'";
    let policy = "to = 'file:out.jsonl'\n[[relay.override]]\ntopics = 'orders.#'\nhold = 'none'";
    let folder = Folder::with_store();
    folder.write("members", "a\n");

    for (settings, line) in [
        (route, "relay --once"),
        (policy, "relay --once"),
        ("", "tail --topic orders.#"),
        ("", "resend --dry-run --from 1h --topic orders.#"),
        ("", "pause --topic orders*"),
        ("", "messages list --topic orders*"),
        ("", "messages count --topic orders*"),
        ("", "messages retry --dry-run --topic orders*"),
        ("", "barrier create b --members-file members --deadline 1h --answered-by orders.#"),
    ] {
        configure(&folder, settings);
        let output = folder.run(&Vec::from_iter(line.split(' ')));
        assert!(output.code == 2 && output.err.contains(REFUSAL), "{line}: {output:?}");
    }
}

#[test]
fn a_worker_refuses_a_false_wildcard() {
    let folder = Folder::with_store();
    let options = json!({ "topics": ["orders.#"] });
    let output = Application::spawn(folder.command(&["worker"]), &start(&options)).relay.wait();

    let text = output.out + &output.err;
    assert!(output.code == 2 && text.contains(REFUSAL), "{text}");
}

#[test]
fn a_stored_pause_with_a_false_wildcard_is_listed_and_resumed() {
    let folder = Folder::with_store();
    run(&folder, "pause --topic orders");
    folder.database().execute("UPDATE sendoff_pause SET name = 'orders.#'", []).unwrap();

    assert!(folder.run(&["pauses"]).ok().out.contains("orders.#"));
    assert_eq!(run(&folder, "resume --topic orders.#")["pauses"], 1);
}

#[test]
fn the_console_searches_for_a_false_wildcard_literally_and_says_so() {
    let folder = Folder::with_store();
    let application = Application::start(&folder);

    let port = listening_port(&application.relay);
    let page = text_with(port, "/console/messages?topic=orders*", &log_in(port, TOKEN));
    assert!(page.contains("matches literally"), "{page}");
}
