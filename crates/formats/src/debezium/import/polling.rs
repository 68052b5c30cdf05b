//! Makes a MySQL connector a polling relay, because Sendoff does not read the binlog.

use super::draft::Draft;
use crate::debezium::settings::{Field, Place};

pub(super) fn translate(draft: &mut Draft) {
    let table = draft.setting("layout.table").to_owned();
    draft.note(
        "WARNING: Sendoff polls this table and does not read the binlog. If a writer deletes its \
         row at once, as many Debezium writers do, that event is never published.",
    );
    draft.note(
        "Make every writer keep its rows first. With Quarkus, set \
         quarkus.debezium-outbox.remove-after-insert=false.",
    );
    draft.note(format!(
        "Then run: ALTER TABLE `{table}` ADD sendoff_no BIGINT NOT NULL AUTO_INCREMENT UNIQUE, \
         ADD sendoff_published_at DATETIME(6), ADD sendoff_quarantine_reason TEXT, \
         ADD INDEX (sendoff_published_at, sendoff_no);"
    ));
    draft.note("If the table has an AUTO_INCREMENT column, use it instead of sendoff_no.");
    draft.note("Old rows are published again unless you set their sendoff_published_at.");
    for (key, value) in [
        ("layout.order", "sendoff_no"),
        ("layout.published_at", "sendoff_published_at"),
        ("layout.quarantine_reason", "sendoff_quarantine_reason"),
        ("layout.topic_prefix", "none"),
        ("layout.event_type", "none"),
    ] {
        draft.set(key, value);
    }
    let fields = Field::parse_list(draft.setting("debezium.additional_fields")).unwrap_or_default();
    if fields.is_empty() {
        return;
    }
    if fields.iter().any(|field| field.place != Place::Partition) {
        draft
            .note("Additional fields are sent in MySQL's JSON form: a time is text, not a number.");
    }
    let pairs = fields.iter().map(|Field { column, .. }| {
        format!("'{}', t.`{}`", column.replace('\'', "''"), column.replace('`', "``"))
    });
    draft.set("layout.headers", format!("(JSON_OBJECT({}))", pairs.collect::<Vec<_>>().join(", ")));
}
