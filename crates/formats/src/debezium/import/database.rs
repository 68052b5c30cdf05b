//! Imports the database's address and the replication slot.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::draft::Draft;
use super::tables::Table;
use crate::debezium::placeholder::has_placeholder;

/// Placeholders stay readable.
fn encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    const AROUND: &AsciiSet = &RESERVED.remove(b'<').remove(b'>');
    utf8_percent_encode(text, if has_placeholder(text) { AROUND } else { RESERVED }).to_string()
}

pub(super) fn query(parameters: &[(&str, String)]) -> String {
    let each = parameters.iter().enumerate().map(|(index, (name, value))| {
        format!("{}{name}={}", if index == 0 { '?' } else { '&' }, encode(value))
    });
    each.collect()
}

pub(super) fn store(draft: &mut Draft, tables: &[Table]) {
    let polls = draft.polls;
    let mut take = |name: &str| draft.take_text(&format!("database.{name}"));
    let [host, port, user, mut name, password] =
        ["hostname", "port", "user", "dbname", "password"].map(&mut take);
    let tls = ["sslmode", "sslrootcert", "sslcert", "sslkey"];
    let mut tls: Vec<_> = tls.into_iter().filter_map(|name| Some((name, take(name)?))).collect();
    let (scheme, default_port, secret) = if polls {
        name = tables.first().and_then(|it| Some(it.name.as_ref()?.split_once('.')?.0.to_owned()));
        tls = Vec::from_iter(take("ssl.mode").map(|mode| ("ssl-mode", mode.to_ascii_uppercase())));
        ("mysql", "3306", "set MYSQL_PWD")
    } else {
        ("postgres", "5432", "set PGPASSWORD or use ~/.pgpass")
    };
    let port = port.as_deref().unwrap_or(default_port);
    if port.parse::<u16>().is_err() && !has_placeholder(port) {
        draft.refuse("database.port", "is not a port number");
    }
    let is_complete = [&host, &user, &name].iter().all(|part| part.is_some());
    let or = |part: Option<String>, word: &str| part.unwrap_or_else(|| word.to_owned());
    let (host, user, name) =
        (or(host, "HOST"), encode(&or(user, "USER")), encode(&or(name, "NAME")));
    let url = format!("{scheme}://{user}@{host}:{port}/{name}{}", query(&tls));
    if is_complete && !has_placeholder(&url) {
        draft.set("store", url);
    } else {
        draft.note(format!(
            "The database is not fully specified: set `store` or SENDOFF_STORE to {url}"
        ));
    }
    if password.is_some() {
        draft.note(format!("The database password was not copied: {secret}."));
    }
    if tls.iter().any(|(name, _)| *name == "sslkey") {
        draft.note("`sslkey` must be an unencrypted PEM file.");
    }
}

pub(super) fn slot(draft: &mut Draft) {
    draft.set("relay.mode", "wal");
    let plugin = draft.take_text("plugin.name").unwrap_or_else(|| "decoderbufs".to_owned());
    if has_placeholder(&plugin) {
        draft.note(
            "plugin.name is a variable. The slot can be taken over only if that is pgoutput.",
        );
    }
    let is_pgoutput = plugin.eq_ignore_ascii_case("pgoutput") || has_placeholder(&plugin);
    if !is_pgoutput
        && !["decoderbufs", "wal2json"].iter().any(|it| plugin.to_lowercase().starts_with(it))
    {
        draft.refuse("plugin.name", "must be pgoutput, decoderbufs or wal2json");
    }
    let drops = draft.take("slot.drop.on.stop").is_some_and(|it| it.eq_ignore_ascii_case("true"));
    if !is_pgoutput || drops {
        let why = if drops {
            "The connector drops its slot"
        } else {
            "Only a pgoutput slot can be taken over"
        };
        draft.note(format!(
            "{why}. `sendoff wal init` creates a new one: let the connector pass that point before you stop it."
        ));
    }
    for (option, key, default) in [
        ("slot.name", "wal.slot", "debezium"),
        ("publication.name", "wal.publication", "dbz_publication"),
    ] {
        let name = draft.take_text(option).unwrap_or_else(|| default.to_owned());
        match draft.new_slot.clone() {
            Some(new) => draft.set(key, new),
            None if is_pgoutput && !drops => draft.set(key, name),
            None => {}
        }
    }
    // Any login may emit a logical message. The router publishes only inserts into its tables.
    draft.set("wal.prefix", "none");
    draft.set("wal.child_tables", "skip");
    if draft.connector.get("debezium.sink.type").is_none() {
        draft.set("debezium.order", "partition");
    }
}
