//! Guesses on described tables. `tests/program/tables` runs real ones.

use sendoff_stores::ValueKind;

use super::super::column::{Column, instant};
use super::super::dialect::Dialect;
use super::super::draft::{Proposal, Refusal};
use super::super::print;
use super::super::survey::{Index, Neighbor, Survey};

/// Parses `name type [null] [key] [unique] [serial] [=DEFAULT] [<LABEL|LABEL>] [: VALUE | VALUE]`
/// for each column, separated by semicolons. `-` is a NULL.
fn table(columns: &str) -> Survey {
    let mut indexes = Vec::new();
    let mut parse = |text: &str| {
        let (definition, values) = text.split_once(" : ").unwrap_or((text, ""));
        let words: Vec<&str> = definition.split_whitespace().collect();
        let has = |word| words[2..].contains(&word);
        if has("key") || has("unique") {
            let columns = vec![words[0].to_owned()];
            indexes.push(Index {
                columns,
                is_unique: true,
                is_primary: has("key"),
                is_partial: false,
            });
        }
        let labels = words.iter().filter_map(|word| word.strip_prefix('<')?.strip_suffix('>'));
        let values = values.split('|').map(str::trim).filter(|value| !value.is_empty());
        Column {
            name: words[0].to_owned(),
            type_name: words[1].to_owned(),
            kind: match words[1] {
                "bool" => ValueKind::Boolean,
                "int" => ValueKind::Integer,
                "bigint" => ValueKind::BigInteger,
                "time" => ValueKind::Time,
                "local" => ValueKind::LocalTime,
                "json" => ValueKind::Json,
                "uuid" => ValueKind::Uuid,
                "bytes" => ValueKind::Bytes,
                _ => ValueKind::Text,
            },
            nullable: has("null"),
            default: words.iter().find_map(|word| word.strip_prefix('=')).map(str::to_owned),
            is_serial: has("serial"),
            labels: labels.flat_map(|list| list.split('|')).map(str::to_owned).collect(),
            values: values.map(|value| (value != "-").then(|| value.to_owned())).collect(),
        }
    };
    let mut columns: Vec<Column> = columns.split(';').map(&mut parse).collect();
    let rows = columns.iter().map(|column| column.values.len()).max().unwrap();
    columns.iter_mut().for_each(|column| column.values.resize(rows, None));
    Survey {
        dialect: Dialect::Postgres,
        schema: None,
        name: "outbox".to_owned(),
        columns,
        indexes,
        predicates: Vec::new(),
        is_view: false,
        is_partitioned: false,
        has_rowid: false,
        today: "2030-01-01".to_owned(),
        now: instant("2030-01-01").unwrap(),
        neighbors: Vec::new(),
    }
}

/// A table with an id, a body and these columns.
fn with(columns: &str) -> Survey {
    table(&format!("id bigint key serial; payload json; {columns}"))
}

fn guess(survey: &Survey, given: &[(&str, &str)]) -> Result<Proposal, Refusal> {
    let given = given.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    super::layout(survey, &given.collect())
}

/// Asserts that there is no question, and that each `key=value` was guessed. `key=` means unset.
#[track_caller]
fn assert_guessed(survey: &Survey, expected: &[&str]) {
    let proposal = guess(survey, &[]).unwrap();
    assert!(proposal.questions.is_empty(), "{proposal:?}");
    for (key, value) in expected.iter().map(|pair| pair.split_once('=').unwrap()) {
        let found = proposal.values().find(|(own, _)| *own == key).unwrap_or_default().1;
        assert_eq!(found, value, "{key} in {proposal:?}");
    }
}

/// Asserts that there is one question, and that this choice is offered and settles it.
#[track_caller]
fn assert_asked(survey: &Survey, choice: &str) {
    let questions = guess(survey, &[]).unwrap().questions;
    assert_eq!(questions.len(), 1, "{questions:?}");
    let mut choices = questions[0].choices.iter();
    assert!(choices.any(|one| one.set.as_deref() == Some(choice)), "{questions:?}");
    let answered = guess(survey, &[choice.split_once('=').unwrap()]).unwrap();
    assert!(answered.questions.is_empty(), "{answered:?}");
}

#[track_caller]
fn assert_noted(survey: &Survey, part: &str) {
    let Proposal { notes, questions, .. } = guess(survey, &[]).unwrap();
    assert!(questions.is_empty(), "{questions:?}");
    assert!(notes.iter().any(|note| note.text.contains(part)), "{part}: {notes:?}");
}

#[test]
fn names_are_recognized_in_any_case_style() {
    for name in ["processed_on_utc", "ProcessedOnUtc", "processedonutc", "DATE_SENT", "sentAt"] {
        assert_guessed(&with(&format!("{name} time null")), &[&format!("published_at={name}")]);
    }
    let survey = with("sent bool; attempts int =0; version text null; max_attempts int");
    assert_guessed(&survey, &["attempts=attempts", "due_at=", "last_error="]);
}

#[test]
fn a_time_that_every_new_row_has_is_not_a_mark() {
    for column in ["sent_at time", "sent_at time null =now()"] {
        assert_asked(&with(column), "delete_published=true");
    }
}

#[test]
fn a_zero_in_place_of_null_is_pending() {
    assert_guessed(&with("sent_at bigint null : 0"), &["pending=(sent_at = 0 OR sent_at IS NULL)"]);
    assert_guessed(&with("sent_at time : 0001-01-01"), &["pending=sent_at = '0001-01-01'"]);
}

#[test]
fn deletion_is_never_guessed() {
    let proposal = guess(&with("topic text"), &[]).unwrap();
    assert!(!proposal.questions.is_empty());
    assert!(proposal.values().all(|(key, _)| key != "delete_published"));
    assert_guessed(&with("sent bool =false"), &["delete_published=false"]);
}

#[test]
fn flags_are_read_in_their_own_spelling() {
    assert_guessed(&with("is_sent bool =false"), &["status_words=false, true", "pending="]);
    assert_guessed(&with("pending bool =true"), &["status_words=true, false"]);
    assert_guessed(&with("published int =0 : 0 | 1"), &["status_words=0, 1"]);
    assert_guessed(&with("processed text =N"), &["status_words=N, Y"]);
    assert_guessed(&with("sent bool null"), &["pending=(sent = false OR sent IS NULL)"]);
    assert_asked(&with("published int =0 : 0 | 1 | 2"), "status_words=0, 2");
}

#[test]
fn status_words_come_from_labels_defaults_and_rows() {
    let labelled = with("status text <NEW|BUSY|DONE|DEAD>");
    assert_guessed(&labelled, &["status_words=NEW, DONE, DEAD"]);
    assert_guessed(&with("state text <new|sent>"), &["status_words=new, sent"]);
    assert_guessed(
        &with("status text : Ready | Relayed"),
        &["status_words=Ready, Relayed, Failed"],
    );
    let empty = with("status text =PENDING; processed_at time null");
    assert_guessed(&empty, &["status_words=PENDING, PROCESSED, FAILED"]);
}

#[test]
fn numbers_and_unknown_words_are_asked_about() {
    assert_asked(&with("status int =0 : 0 | 1 | 2"), "status_words=0, 2");
    assert_asked(&with("status text : offen | fertig"), "status_words=offen, fertig");
    assert_asked(&with("status text =draft : draft | sent"), "status_words=draft, sent");
    let in_flight = with("status text =new : new | sending | sent | cancelled");
    assert_asked(&in_flight, "pending=status IN ('new', 'sending')");
}

#[test]
fn a_question_offers_several_pending_values_and_none_that_a_word_contradicts() {
    let offered = |column: &str| {
        let questions = guess(&with(column), &[]).unwrap().questions;
        let sets = questions[0].choices.iter().filter_map(|choice| choice.set.as_deref());
        sets.map(|set| set.replace("status_words=", "")).collect::<Vec<_>>().join("; ")
    };
    assert_eq!(offered("status text : COMPLETED | FAILED"), "PENDING, COMPLETED, FAILED");
    assert_eq!(
        offered("status text =BEGUN <BEGUN|BUSY|COMPLETED|FAILED>"),
        "BEGUN, COMPLETED, FAILED; BEGUN|BUSY, COMPLETED, FAILED; BEGUN|BUSY|FAILED, COMPLETED; \
         PENDING, COMPLETED, FAILED"
    );
    assert_asked(&with("status int =0 : 1 | 2 | 2"), "status_words=0|1, 2");
}

#[test]
fn a_word_for_retries_is_pending_even_if_no_row_has_it() {
    let closed = with("status text <NEW|RETRYING|SENT|DEAD>");
    assert_guessed(&closed, &["status_words=NEW|RETRYING, SENT, DEAD", "pending="]);
    let mut indexed = with("status text =NEW : SENT");
    indexed.predicates.push("status IN ('NEW', 'RETRY')".to_owned());
    assert_guessed(&indexed, &["status_words=NEW|RETRY, SENT, FAILED"]);
}

#[test]
fn only_sampled_final_words_are_filtered_out() {
    let sampled = with("status text =new : sent | cancelled");
    assert_guessed(&sampled, &["filter=(status = 'cancelled') IS NOT TRUE"]);
    assert_guessed(&with("status text <new|sent|cancelled> : sent"), &["filter="]);
}

#[test]
fn a_likely_key_is_mapped_and_a_missing_one_is_noted() {
    for name in ["record_key", "causality_key", "aggregateRootId", "message_group_id", "shop_key"] {
        let survey = with(&format!("sent bool; idempotency_key text; {name} text"));
        assert_guessed(&survey, &[&format!("key={name}")]);
    }
    let unused = with("sent bool : true; partition_key text null : -; aggregate_id text : 7");
    assert_guessed(&unused, &["key=aggregate_id"]);
    let survey = with("sent bool; order_id bigint; a_key text; b_key text");
    let is_noted = |given| {
        let notes = guess(&survey, given).unwrap().notes;
        notes.iter().any(|note| note.text.contains("perhaps order_id or a_key or b_key"))
    };
    assert!(is_noted(&[]) && !is_noted(&[("key", "none")]));
}

#[test]
fn a_guessed_word_never_quarantines_rows_of_a_given_condition() {
    let open = with("status text =NEW : NEW | SENT | FAILED");
    let closed = with("status text <NEW|SENT|FAILED>");
    for (survey, pending, expected) in [
        (&open, "status = 'NEW' AND id > 5", "NEW, SENT, FAILED"),
        (&open, "status IN ('NEW','FAILED')", "NEW, SENT, DEAD"),
        (&closed, "status IN ('NEW','FAILED')", "NEW, SENT"),
        (&open, "status <> 'SENT'", "NEW, SENT"),
        (&open, "status = 'NEW' AND id > 5 OR id = 1", "NEW, SENT"),
    ] {
        let proposal = guess(survey, &[("pending", pending)]).unwrap();
        assert!(proposal.values().any(|pair| pair == ("status_words", expected)), "{proposal:?}");
    }
}

#[test]
fn failed_rows_that_seem_to_be_retried_are_asked_about() {
    let choice = "pending=status IN ('NEW', 'FAILED')";
    let due = |day| with(&format!("status text =NEW : FAILED; retry_at time : {day} 01:00:00"));
    assert_asked(&due("2030-01-01"), choice);
    assert_asked(&due("2030-01-01"), "pending=status = 'NEW'");
    assert_guessed(&due("2029-12-31"), &["status_words=NEW, SENT, FAILED"]);
    assert_asked(&with("status text <NEW|SENT|FAILED|DEAD>"), choice);
    assert_asked(&with("status text <NEW|SENT|FAILED|PERMANENTLY_FAILED>"), choice);
    let busy = with("status text : NEW | BUSY | FAILED | DEAD");
    assert_asked(&busy, "pending=status IN ('NEW', 'FAILED', 'BUSY')");
}

#[test]
fn attempts_and_binary_metadata_are_recognized() {
    for name in ["times_attempted", "number_of_attempts"] {
        assert_guessed(&with(&format!("sent bool; {name} int")), &[&format!("attempts={name}")]);
    }
    let json = with(r#"sent bool : false | false; metadata bytes null : {"key":"7"} | -"#);
    assert_guessed(&json, &["headers=(convert_from(metadata, 'UTF8'))", "key="]);
    assert_guessed(&with("sent bool : false; metadata bytes : other"), &["headers="]);
}

#[test]
fn a_url_is_printed_unless_it_has_a_secret() {
    let survey = with("sent bool");
    let proposal = guess(&survey, &[]).unwrap();
    let text = print::toml(&survey, &proposal, "mysql://root@h/d", Some("nats://hush@h/S"), "shop");
    assert!(text.contains("\nstore = \"mysql://root@h/d\"") && !text.contains("hush"), "{text}");
    for url in ["mysql://root:hush@h/d", "mysql://root@h/d?password=hush"] {
        assert!(!print::toml(&survey, &proposal, url, None, "shop").contains("hush"));
    }
}

#[test]
fn rival_marks_are_asked_about() {
    assert_asked(&with("sent_at time null; processed_at time null"), "published_at=processed_at");
    assert_asked(&with("status text =new; sent bool =false"), "status=sent");
    assert_asked(&with("available_at time; delivered_at time null"), "delete_published=true");
    assert_guessed(&with("delivered_at time null"), &["published_at=delivered_at"]);
}

#[test]
fn a_pending_row_with_a_publish_time_needs_an_explanation() {
    let disputed = "sent bool =false : false; sent_at time null : 2029-01-01 00:00:00";
    assert_asked(&with(disputed), "pending=sent = false AND sent_at IS NULL");
    assert_guessed(&with(&format!("{disputed}; attempts int : 1")), &["pending=sent = false"]);
}

#[test]
fn the_unit_of_an_epoch_mark_is_copied_from_other_rows_or_columns() {
    let own = with("sent_at bigint null : 1900000000 | -");
    assert_guessed(&own, &["published_at=sent_at", "time_format=seconds"]);
    let other = with("sent_at bigint =0 : 0; created_at bigint : 1800000000000");
    assert_guessed(&other, &["published_at=sent_at", "time_format=milliseconds"]);
}

#[test]
fn due_times_are_mapped_and_unknown_future_times_are_asked_about() {
    let two = with("sent bool; next_retry_at time null; availableAt time; expires_at time");
    assert_guessed(&two, &["due_at=availableAt, next_retry_at"]);
    assert_asked(
        &with("sent bool =false : false; embargo time : 2030-01-02 00:00:00"),
        "due_at=embargo",
    );
    assert_guessed(
        &with("sent bool =false : false; locked_until time : 2030-01-02 00:00:00"),
        &["due_at="],
    );
}

#[test]
fn a_future_time_is_asked_about_in_any_form_and_beside_a_due_time() {
    for (column, choice) in [
        ("time : 2030-01-01 01:00:00+00", "due_at=run_at, embargo"),
        ("time : infinity", "due_at=run_at, embargo"),
        ("bigint : 1900000000000", "due_at=run_at, embargo"),
        ("text : 2031-01-01", "due_at=(EXPRESSION)"),
    ] {
        assert_asked(&with(&format!("sent bool : false; run_at time; embargo {column}")), choice);
    }
    for column in ["run_at text : 31.01.2031", "run_at text : 1900000000", "delay interval : 1 day"]
    {
        assert_asked(&with(&format!("sent bool : false; {column}")), "due_at=(EXPRESSION)");
    }
    assert_guessed(&with("sent bool : false; user_id bigint : 1900000000"), &["due_at="]);
}

#[test]
fn every_time_that_decides_nothing_is_noted() {
    for column in [
        "created_at time",
        "failed_at time null",
        "last_attempt_at time null : 2029-01-01",
        "locked_until time null",
        "expires_at time",
        "ttl int : 60",
        "delay_ms int : 0",
        "x interval",
        "x bigint : 1700000000",
        "x bytes : 2029-01-01",
        "seen_at text : yesterday",
    ] {
        let name = column.split(' ').next().unwrap();
        assert_noted(&with(&format!("sent bool : false; {column}")), &format!("{name} is "));
    }
    assert_noted(&with("sent_at local null"), "sent_at is written in the server's time zone");
    assert_noted(&with("sent bool; topic bytes"), "topic (bytes) is ignored");
}

#[test]
fn the_order_is_checked_against_the_rows() {
    let rows = |columns: &str| table(&format!("payload json; sent bool : false | true; {columns}"));
    let (rising, falling) = ("2029-01-01 | 2029-01-02", "2029-01-02 | 2029-01-01");
    let unnamed = rows(&format!("id uuid key : a | b; raised time : {falling}"));
    assert_asked(&unnamed, "order=raised");
    assert_asked(&unnamed, "order=id");
    let versions = format!("id uuid key; created_at time : {rising}; version int : 2 | 1");
    assert_asked(&rows(&format!("{versions}; key text : a | a")), "order=version");
    assert_guessed(&rows(&format!("{versions}; key text : a | b")), &["order=created_at"]);
    let overlapping = "created_at time : 2029-01-01 00:00:00.2 | 2029-01-01 00:00:00.1";
    assert_guessed(&rows(&format!("id int key serial : 1 | 2; {overlapping}")), &["order=id"]);
    assert_noted(&rows("id text key : 9 | 10"), "sorted as text");
    assert_noted(&rows("id uuid key; created_at time null : - | 2029-01-01"), "no created_at");
    assert_noted(&rows("id int key : 9 | 10"), "passed over 1 sampled row");
    let sent = format!("id int key : 1 | 2; payload json; sent_at time null : {falling}");
    assert_noted(&table(&sent), "sent_at goes backwards");
}

#[test]
fn ids_from_two_writers_blocks_are_asked_about_and_one_stray_time_is_noted() {
    let rows = |days: [u8; 8]| {
        let times = days.map(|day| format!("2029-01-0{day}")).join(" | ");
        table(&format!(
            "id int key serial : 1|2|3|4|5|6|7|8; payload json; sent_at time null; created_at time : {times}"
        ))
    };
    assert_asked(&rows([1, 3, 5, 7, 2, 4, 6, 8]), "order=created_at");
    assert_noted(&rows([9, 1, 2, 3, 4, 5, 6, 7]), "backwards in 1 of 7");
}

#[test]
fn rows_of_other_readers_are_asked_about() {
    let listeners = with("sent_at time null; handler_name text : mail | it's");
    assert_asked(&listeners, "filter=handler_name = 'it''s'");
    assert_guessed(&with("sent_at time null; queue text : a | b"), &["filter=", "topic=queue"]);
}

#[test]
fn only_a_unique_column_becomes_the_id() {
    assert_guessed(&with("sent bool; event_id uuid unique"), &["id=event_id", "order=id"]);
    assert_guessed(&with("sent bool; event_id uuid"), &["id=id"]);
    let refusal = guess(&table("payload json; sent bool"), &[]).unwrap_err();
    assert!(refusal.reason.contains("identifies a row"), "{refusal:?}");
}

#[test]
fn times_that_can_tie_get_a_tie_breaker_or_a_note() {
    let mut survey = table("id uuid key; payload json; sent bool; created_at time =now()");
    let notes = guess(&survey, &[]).unwrap().notes;
    assert!(notes.iter().any(|note| note.text.contains("one transaction")), "{notes:?}");
    (survey.dialect, survey.has_rowid) = (Dialect::Sqlite, true);
    assert_guessed(&survey, &["order=created_at, rowid"]);
}

#[test]
fn tied_rows_of_one_key_are_asked_about_and_the_answer_keeps_its_warning() {
    let times = "created_at time : 2029-01-01 00:00:00 | 2029-01-01 00:00:00";
    let keyed = |keys| {
        table(&format!(
            "id uuid key; payload json; sent bool : false | false; {times}; key text : {keys}"
        ))
    };
    assert_guessed(&keyed("7 | 8"), &["order=created_at"]);
    assert_asked(&keyed("7 | 7"), "order=created_at, id");
    let notes = guess(&keyed("7 | 7"), &[("order", "created_at, id")]).unwrap().notes;
    assert!(notes.iter().any(|note| note.text.contains("shuffle")), "{notes:?}");
}

fn neighbor(name: &str, column: &str) -> Neighbor {
    Neighbor { name: name.to_owned(), columns: vec![column.to_owned()] }
}

#[test]
fn a_table_whose_progress_is_elsewhere_is_refused_even_with_deletes() {
    let mut survey = table("position bigint key serial; payload json");
    survey.neighbors = vec![neighbor("archive", "position")];
    assert_asked(&survey, "delete_published=true");
    survey.neighbors = vec![neighbor("subscriptions", "last_position")];
    let refusal = guess(&survey, &[("delete_published", "true")]).unwrap_err();
    assert!(refusal.reason.contains("subscriptions.last_position"), "{refusal:?}");
}

#[test]
fn the_index_is_proposed_only_if_it_is_missing() {
    let mut survey = with("sent_at time null");
    let expected =
        "CREATE INDEX CONCURRENTLY outbox_pending_idx ON outbox (id) WHERE sent_at IS NULL;";
    assert_eq!(guess(&survey, &[]).unwrap().index.unwrap(), expected);
    let columns = vec!["id".to_owned()];
    survey.indexes.push(Index { columns, is_unique: false, is_primary: false, is_partial: true });
    assert_eq!(guess(&survey, &[]).unwrap().index, None);
}

#[test]
fn the_file_is_toml_whatever_the_names_and_has_no_password() {
    let mut survey = with("sent bool =false");
    survey.name = "a.\"b'\n\u{202e}\\c".to_owned();
    let proposal = guess(&survey, &[]).unwrap();
    let text =
        print::toml(&survey, &proposal, "postgres://u:hush@h/d", Some("amqp://u:hush@h/"), "shop");
    let file: toml::Table = text.parse().unwrap();
    assert_eq!(file["layout"]["table"].as_str(), Some("\"a.\"\"b'\n\u{202e}\\c\""));
    assert_eq!(Vec::from_iter(file.keys()), ["layout", "source"], "{text}");
    assert!(!text.contains("hush") && !text.contains('\u{202e}'), "{text}");
}
