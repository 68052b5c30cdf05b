//! The relay with a webhook as its target, and the masking of its secrets.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use crate::program::folder::Folder;

const SECRET: &str = "whsec_c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0";

/// Starts a server that answers every request with `status`. Its thread returns the first request.
fn receive(status: &'static str) -> (u16, std::thread::JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let thread = std::thread::spawn(move || {
        let (stream, _) = listener.accept().unwrap();
        let mut reader = BufReader::new(stream);
        let mut request = String::new();
        let mut length = 0;
        while !request.ends_with("\r\n\r\n") {
            let from = request.len();
            assert!(reader.read_line(&mut request).unwrap() > 0);
            if let Some(value) = request[from..].strip_prefix("content-length: ") {
                length = value.trim().parse().unwrap();
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        let answer = format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n");
        reader.get_mut().write_all(answer.as_bytes()).unwrap();
        request + std::str::from_utf8(&body).unwrap()
    });
    (port, thread)
}

#[test]
fn a_message_is_posted_with_a_signature() {
    let folder = Folder::with_store();
    let (port, received) = receive("204 No Content");
    let send = ["send", "--topic", "t", "--source", "shop", "--id", "1", "the body"];
    folder.run(&send).ok();
    let to = format!("http://me:secret@127.0.0.1:{port}/secret?secret");
    let variables = [("SENDOFF_WEBHOOK_SECRETS", SECRET)];
    let output = folder.run_with(&["relay", "--once", "--to", &to], &variables).ok();
    assert!(!format!("{output:?}").contains("secret"), "{output:?}");
    let request = received.join().unwrap();
    assert!(request.starts_with("POST /secret?secret HTTP/1.1\r\n"), "{request}");
    assert!(request.contains("webhook-id: shop/1\r\n"), "{request}");
    assert!(request.contains("webhook-signature: v1,"), "{request}");
    assert!(request.ends_with("\r\n\r\nthe body"), "{request}");
}

#[test]
fn a_shared_token_stops_only_the_targets_on_different_servers_that_would_get_it() {
    let folder = Folder::with_store();
    let (bank_port, bank) = receive("204 No Content");
    let (chat_port, chat) = receive("204 No Content");
    let store = folder.read("sendoff.toml");
    let configure = |token: &str| {
        let targets = format!(
            "{token} = 'hush'\n\
             target.bank.to = 'http://127.0.0.1:{bank_port}/'\n\
             target.chat.to = 'http://127.0.0.1:{chat_port}/'\n\
             target.rest.to = 'file:rest.jsonl'\n\
             route = [{{ topics = 'bank', target = 'bank' }}, {{ topics = 'chat', target = 'chat' }}, \
                      {{ topics = '>', target = 'rest' }}]\n"
        );
        folder.write("sendoff.toml", targets + &store);
    };
    for topic in ["bank", "chat", "rest"] {
        folder.run(&["send", "--topic", topic, "{}"]).ok();
    }

    configure("webhook.bearer_token");
    let refused = folder.run(&["relay", "--once", "--max-wait", "3s"]);
    let doctor = folder.run(&["doctor"]);
    for output in [refused, doctor] {
        let text = format!("{output:?}");
        assert!(text.contains("`webhook.bearer_token` would be sent to 2 different"), "{text}");
    }
    assert_eq!(folder.read("rest.jsonl").lines().count(), 1);

    configure("target.bank.webhook.bearer_token");
    folder.run(&["relay", "--once"]).ok();
    assert!(bank.join().unwrap().contains("Bearer hush"));
    assert!(!chat.join().unwrap().contains("hush"));
}

#[test]
fn rejected_message_is_quarantined_with_its_status() {
    let folder = Folder::with_store();
    let (port, received) = receive("422 Unprocessable Entity");
    folder.run(&["send", "--topic", "t", "--id", "1", "the body"]).ok();
    let to = format!("http://127.0.0.1:{port}/");
    let output = folder.run(&["relay", "--once", "--to", &to]);
    assert_eq!(output.code, 3, "{output:?}");
    received.join().unwrap();
    let listed = folder.run(&["quarantine", "list"]).ok();
    assert!(format!("{listed:?}").contains("422"), "{listed:?}");
    assert!(!format!("{output:?}{listed:?}").contains("the body"), "{output:?}");
}

#[test]
fn secrets_are_shown_nowhere_not_even_malformed_ones() {
    let folder = Folder::with_store();
    folder.write(
        "sendoff.toml",
        format!("to = 'https://u:secret@h/a?secret'\n[webhook]\nsecrets = '{SECRET}'\n"),
    );
    for arguments in [vec!["config", "show"], vec!["config", "show", "--json"]] {
        let output = folder.run(&arguments).ok();
        assert!(output.out.contains("https://h/***"), "{output:?}");
        assert!(!output.out.contains("secret@") && !output.out.contains("whsec_"), "{output:?}");
    }
    for bad in ["c2VjcmV0", "whsec_c2VjcmV0", "whsec_c2VjcmV0!"] {
        let variables = [("SENDOFF_WEBHOOK_SECRETS", bad)];
        let output = folder.run_with(&["config", "show"], &variables);
        assert_eq!(output.code, 2, "{output:?}");
        assert!(output.err.contains("SENDOFF_WEBHOOK_SECRETS"), "{output:?}");
        assert!(!output.err.contains("c2VjcmV0"), "{output:?}");
    }
}
