//! Matches a message's topic against the subscribers' patterns, as `TopicPattern::matches` does.

use crate::sql::delivery::statement::Sql;
use crate::sql::dialect::Dialect;

/// Whether the message `o` is one of the application's own.
pub(super) const IS_ORDINARY: &str = "substr(o.topic, 1, 9) <> '$sendoff.'";

/// Whether a subscriber `s` that meets this condition takes the message `o`.
pub(super) fn is_taken(sql: &Sql, subscriber: &str) -> String {
    let dots = |text| format!("length({text}) - length(replace({text}, '.', ''))");
    let topic_dots = dots("o.topic");
    let pattern_dots = dots("s.topic");

    format!(
        "EXISTS (SELECT 1 FROM sendoff_outbox_subscriber s WHERE {subscriber} AND CASE
                WHEN s.topic = o.topic THEN true
                WHEN replace(replace(s.topic, '*', ''), '>', '') = s.topic THEN false
                WHEN {topic_dots} < {pattern_dots} THEN false
                WHEN {topic_dots} > {pattern_dots} AND s.topic <> '>' AND {} <> '.>' THEN false
                ELSE {} END)",
        if sql.dialect == Dialect::Sqlite { "substr(s.topic, -2)" } else { "right(s.topic, 2)" },
        tokens_match(sql.dialect, &pattern_dots),
    )
}

/// Whether each token of the pattern is a wildcard, or equals the topic's token in the same place.
fn tokens_match(dialect: Dialect, pattern_dots: &str) -> String {
    match dialect {
        Dialect::Postgres => "NOT EXISTS (SELECT FROM unnest(string_to_array(s.topic, '.'), string_to_array(o.topic, '.')) AS t (wanted, token)
                                  WHERE t.wanted NOT IN ('*', '>') AND t.wanted <> t.token)"
            .to_owned(),
        Dialect::Sqlite => {
            let tokens = |text| format!("'[' || replace(json_quote(CAST({text} AS TEXT)), '.', '\",\"') || ']'");
            format!(
                "NOT EXISTS (SELECT 1 FROM json_each({}) t
                                  WHERE t.value NOT IN ('*', '>') AND t.value <> json_extract({}, '$[' || t.key || ']'))",
                tokens("s.topic"),
                tokens("o.topic"),
            )
        }
        // Both sides have as many dots, so no wildcard can match one. Some drivers take a percent sign for a parameter.
        Dialect::MySql => {
            let mut pattern = "concat('.', s.topic, '.')".to_owned();
            let any_token = "concat('.', char(37), '.')";
            for (from, to) in [
                ("'!'", "'!!'"),
                ("'_'", "'!_'"),
                ("char(37)", "concat('!', char(37))"),
                // Neighbouring wildcards share a dot, so one pass misses every other one.
                ("'.*.'", any_token),
                ("'.*.'", any_token),
                ("'.>.'", any_token),
            ] {
                pattern = format!("replace({pattern}, {from}, {to})");
            }
            format!("concat('.', substring_index(o.topic, '.', {pattern_dots} + 1), '.') LIKE {pattern} ESCAPE '!'")
        }
    }
}
