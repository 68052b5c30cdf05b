//! Valid patterns that probably do not mean what their author meant.

use serde_json::json;

use crate::program::folder::{Folder, until};
use crate::program::http::{log_in, text_with};
use crate::program::monitoring::listening_port;
use crate::program::worker::{Application, TOKEN, configure};

fn log_of(folder: &Folder, line: &str) -> String {
    folder.run(&Vec::from_iter(line.split(' '))).ok().err
}

#[test]
fn only_what_looks_like_a_wildcard_gets_a_warning() {
    let folder = Folder::with_store();
    let warns = |pattern| {
        log_of(&folder, &format!("messages count --topic {pattern}")).contains("literal_wildcard")
    };

    for pattern in ["orders*", "orders.#", "#", "orders.**", "orders>", "orders.+.paid", "orders%"]
    {
        assert!(warns(pattern), "{pattern}");
    }
    for pattern in ["orders", "orders.*", "*.paid", "orders.>", ">", "chat.#general", "c++"] {
        assert!(!warns(pattern), "{pattern}");
    }
}

#[test]
fn commands_routes_and_overrides_warn_once() {
    let route = "target.out.to = 'file:out.jsonl'\n[[route]]\ntopics = 'orders.#'\ntarget = 'out'";
    let policy = "to = 'file:out.jsonl'\n[[relay.override]]\ntopics = 'orders.#'\nhold = 'none'";
    let folder = Folder::with_store();
    folder.write("members", "a\n");

    for (settings, line) in [
        (route, "relay --once"),
        (route, "relay --dry-run"),
        (policy, "relay --once"),
        ("", "tail --topic orders.#"),
        ("", "resend --dry-run --from 1h --topic orders.#"),
        ("", "pause --topic orders.#"),
        ("", "barrier create b --members-file members --deadline 1h --answered-by orders.#"),
    ] {
        configure(&folder, settings);
        let log = log_of(&folder, line);
        assert_eq!(log.matches("literal_wildcard").count(), 1, "{line}: {log}");
    }
}

#[test]
fn a_worker_and_its_console_warn_of_a_pattern() {
    let folder = Folder::with_store();
    let application = Application::start_with(&folder, &json!({ "topics": ["orders*"] }));
    until("it warns", || application.relay.err().contains(r#""pattern":"orders*""#));

    let port = listening_port(&application.relay);
    let page = text_with(port, "/console/messages?topic=orders*", &log_in(port, TOKEN));
    assert!(page.contains("matches literally"), "{page}");
}
