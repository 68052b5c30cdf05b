//! A continuation's headers, from the command line and over HTTP.

use crate::program::folder::Folder;
use crate::program::serve::Server;
use crate::program::stores::on_each;

#[test]
fn the_continuation_has_the_headers_of_the_command_line() {
    on_each(|folder| {
        folder.write("one", "a\n");
        let create = |header| {
            ["create", "b", "--members-file", "one", "--continue-with", "done", "--header", header]
        };
        folder.refused(&create("sendoff-batch=other"), 2, "invalid");

        folder.barrier(&create("tenant=a=b")).ok();
        folder.barrier(&["ack", "b", "a"]).ok();
        assert_eq!(folder.arrived("done")[0]["headers"]["tenant"], "a=b");
    });
}

#[test]
fn the_continuation_has_the_headers_of_the_request() {
    let folder = Folder::with_store();
    let server = Server::start(&folder, &[]);
    let request = |headers| {
        format!(r#"{{"id":"b","members":[],"continue_with":"done","headers":{headers}}}"#)
    };
    for headers in [r#"{"sendoff-batch":"other"}"#, r#"{"tenant":7}"#] {
        server.problem("POST", "/v1/barriers", &request(headers), "invalid");
    }

    server.ok("POST", "/v1/barriers", &request(r#"{"tenant":"acme"}"#), 201);
    server.stop();
    assert_eq!(folder.arrived("done")[0]["headers"]["tenant"], "acme");
}
