//! Builds an external table's layout from `[layout]` and `--layout`.

use sendoff_core::Result;
use sendoff_core::backend::Setting;
use sendoff_formats::debezium::{self, EventRouter};
use sendoff_stores::{Layout, Mapping, Rules, Sharing, StatusWords};

use super::settings::COLUMNS;
use super::{Configuration, Value, settings, wrong};

/// The layout name that selects Sendoff's own outbox, overriding the file.
pub(super) const NO_LAYOUT: &str = "none";

impl Configuration {
    pub(crate) fn is_wal(&self) -> bool {
        self.text(&settings::RELAY_MODE) == Some("wal")
    }

    /// Returns the layout whose table holds the messages' state. In WAL mode there is none, because
    /// Sendoff's outbox holds it.
    ///
    /// # Errors
    /// As for [`Self::named_layout`], and if `delete_published` contradicts the columns.
    pub(crate) fn layout(&self) -> Result<Option<Layout>> {
        let layout = self.named_layout()?.filter(|_| !self.is_wal());
        let (Some(named), Some(value)) = (&layout, self.set(&settings::LAYOUT_DELETE_PUBLISHED))
        else {
            return Ok(layout);
        };
        match (value.text == "true", named.deletion().is_some()) {
            (true, true) => Ok(layout.map(Layout::with_deletes_confirmed)),
            (false, false) => Ok(layout),
            (true, false) => {
                Err(wrong(value, "rows are kept, because `status` or `published_at` marks them"))
            }
            (false, true) => Err(wrong(
                value,
                "to keep rows, `status` or `published_at` must name a column that marks them",
            )),
        }
    }

    /// Returns the configured layout, if any.
    ///
    /// # Errors
    /// If the column mapping is incomplete, or is given for a layout with fixed columns.
    pub(crate) fn named_layout(&self) -> Result<Option<Layout>> {
        let Some(name) = self.text(&settings::LAYOUT_NAME) else {
            // Column settings without a layout name would make the relay use the wrong table.
            let named = COLUMNS
                .iter()
                .chain(&[settings::LAYOUT_RELAYS])
                .find_map(|setting| self.set(setting));
            return match named {
                Some(value) => Err(wrong(
                    value,
                    "no layout is named: pass --layout, or `name` in [layout]; `custom` is for any table",
                )),
                None => Ok(None),
            };
        };
        let layout = match name {
            NO_LAYOUT => return Ok(None),
            "messaging" => self.without_columns().map(|()| Layout::messaging())?,
            "babelqueue" => self.without_columns().map(|()| Layout::babelqueue())?,
            "debezium" => self.mapped(name, Mapping::debezium())?,
            _ => self.mapped(name, Mapping::default())?,
        };

        let needs_source = name != "messaging" && self.set(&settings::SOURCE).is_none();
        let layout = if needs_source { layout.with_default_source() } else { layout };

        Ok(Some(layout.with_sharing(match self.text(&settings::LAYOUT_RELAYS) {
            Some("many") => Sharing::Rows,
            _ => Sharing::Alone,
        })))
    }

    fn mapped(&self, name: &str, known: Mapping) -> Result<Layout> {
        let mut layout = Layout::mapped_with(name, self.mapping(known)?, self.rules()?)?;

        if self.text(&settings::LAYOUT_ORDER) == Some("none") {
            layout = layout.without_order();
        }

        Ok(layout)
    }

    /// The router that `[debezium]` describes, if that is set.
    pub(crate) fn event_router(&self) -> Result<Option<EventRouter>> {
        let Some(first) = debezium::SETTINGS.iter().find_map(|setting| self.set(setting)) else {
            return Ok(None);
        };
        let is_mysql = |url: &str| url.starts_with("mysql") || url.starts_with("mariadb");
        let polls = !self.is_wal() && self.store_url().is_some_and(is_mysql);
        if !(self.is_wal() || polls) || self.text(&settings::LAYOUT_NAME) != Some("debezium") {
            return Err(wrong(
                first,
                "[debezium] needs the layout `debezium`, and the mode `wal` or MySQL",
            ));
        }
        // Everything that shapes a message, so that the router can refuse what it does not use.
        let shaping = [
            settings::SOURCE,
            settings::LAYOUT_ID,
            settings::LAYOUT_TOPIC,
            settings::LAYOUT_KEY,
            settings::LAYOUT_BODY,
            settings::LAYOUT_SOURCE,
            settings::LAYOUT_TOPIC_PREFIX,
            settings::LAYOUT_HEADERS,
            settings::LAYOUT_EVENT_TYPE,
        ];
        let given =
            shaping.iter().chain(debezium::SETTINGS).filter_map(|setting| self.set(setting));
        let mut given: Vec<_> = given.map(|value| (value.key, value.text.as_str())).collect();
        given.retain(|&(key, text)| match key {
            // A polling relay's statement selects these for the router.
            "layout.headers" => !polls,
            "layout.topic_prefix" | "layout.event_type" => !polls || text != "none",
            // Other targets have no partitions, and would see the topic as a stored message's key.
            "debezium.order" => {
                !polls && self.text(&settings::TO).is_none_or(|url| url.starts_with("kafka"))
            }
            _ => true,
        });
        if polls && self.text(&settings::LAYOUT_TOPIC_PREFIX) != Some("none") {
            return Err(wrong(first, "with [debezium], set layout.topic_prefix to `none`"));
        }
        EventRouter::new(&given).map(Some)
    }

    fn without_columns(&self) -> Result<()> {
        match COLUMNS.iter().find_map(|setting| self.set(setting)) {
            Some(value) => Err(wrong(
                value,
                "this layout has fixed columns; only debezium and custom can be mapped",
            )),
            None => Ok(()),
        }
    }

    fn rules(&self) -> Result<Rules> {
        let text = |setting: &Setting| {
            self.text(setting).filter(|text| !["", "none"].contains(text)).map(str::to_owned)
        };
        let mut rules = Rules::default();
        rules.filter = text(&settings::LAYOUT_FILTER);
        rules.pending = text(&settings::LAYOUT_PENDING);
        rules.quarantined = text(&settings::LAYOUT_QUARANTINED);
        rules.due_at = text(&settings::LAYOUT_DUE_AT);
        rules.on_published = text(&settings::LAYOUT_ON_PUBLISHED);
        rules.on_failed = text(&settings::LAYOUT_ON_FAILED);
        rules.on_quarantined = text(&settings::LAYOUT_ON_QUARANTINED);
        rules.on_requeued = text(&settings::LAYOUT_ON_REQUEUED);
        rules.time_zone = text(&settings::LAYOUT_TIME_ZONE);
        rules.time_format = self.text(&settings::LAYOUT_TIME_FORMAT).map(str::parse).transpose()?;
        rules.skip_unpublishable = self.text(&settings::LAYOUT_UNPUBLISHABLE) == Some("skip");
        Ok(rules)
    }

    fn mapping(&self, known: Mapping) -> Result<Mapping> {
        let text =
            |setting: &Setting, known: String| self.text(setting).map_or(known, str::to_owned);
        let column = |setting: &Setting, known: Option<String>| match self.text(setting) {
            Some("none") => None,
            Some(name) => Some(name.to_owned()),
            None => known,
        };
        Ok(Mapping {
            table: text(&settings::LAYOUT_TABLE, known.table),
            order: column(&settings::LAYOUT_ORDER, known.order),
            id: text(&settings::LAYOUT_ID, known.id),
            source: column(&settings::LAYOUT_SOURCE, known.source),
            topic: column(&settings::LAYOUT_TOPIC, known.topic),
            topic_prefix: match self.text(&settings::LAYOUT_TOPIC_PREFIX) {
                Some("none") => String::new(),
                Some(prefix) => prefix.to_owned(),
                None => known.topic_prefix,
            },
            key: column(&settings::LAYOUT_KEY, known.key),
            headers: column(&settings::LAYOUT_HEADERS, known.headers),
            event_type: column(&settings::LAYOUT_EVENT_TYPE, known.event_type),
            body: text(&settings::LAYOUT_BODY, known.body),
            status: column(&settings::LAYOUT_STATUS, known.status),
            words: match self.set(&settings::LAYOUT_STATUS_WORDS) {
                Some(value) => words(value)?,
                None => known.words,
            },
            published_at: column(&settings::LAYOUT_PUBLISHED_AT, known.published_at),
            attempts: column(&settings::LAYOUT_ATTEMPTS, known.attempts),
            last_error: column(&settings::LAYOUT_LAST_ERROR, known.last_error),
            failed_at: column(&settings::LAYOUT_FAILED_AT, known.failed_at),
            quarantined_at: column(&settings::LAYOUT_QUARANTINED_AT, known.quarantined_at),
            quarantine_reason: column(&settings::LAYOUT_QUARANTINE_REASON, known.quarantine_reason),
        })
    }
}

/// Parses two or three status values, such as `NEW, SENT, DEAD`.
fn words(value: &Value) -> Result<StatusWords> {
    let words: Vec<&str> = value.text.split(',').map(str::trim).collect();
    if !(2..=3).contains(&words.len()) || words.contains(&"") {
        return Err(wrong(
            value,
            "write two or three words separated by commas, for pending, published and failed",
        ));
    }
    let [pending, published, failed] = [0, 1, 2].map(|at| words.get(at).unwrap_or(&"").to_string());
    Ok(StatusWords { pending, published, failed })
}

#[cfg(test)]
mod tests {
    use super::super::tests::empty;
    use super::super::{Configuration, Origin, Value};
    use super::COLUMNS;
    use sendoff_stores::{Layout, Sharing};

    fn of(pairs: &[(&'static str, &str)]) -> Configuration {
        let mut configuration = empty();
        for (key, text) in pairs {
            let origin = Origin::File("sendoff.toml".into(), 1);
            configuration.values.push(Value { key, text: (*text).to_owned(), origin });
        }
        configuration
    }

    #[test]
    fn every_column_is_a_setting() {
        for key in COLUMNS.iter().map(|setting| setting.key) {
            assert!(super::super::settings::find(key).is_some(), "{key}");
        }
    }

    #[test]
    fn layout_is_selected_by_name_and_optionally_sharded() {
        assert_eq!(of(&[]).layout().unwrap(), None);
        let own = of(&[("layout.name", "none"), ("layout.table", "events")]);
        assert_eq!(own.layout().unwrap(), None, "the file's columns are another command's");
        let unnamed = of(&[("layout.table", "events")]).layout().unwrap_err().to_string();
        assert!(unnamed.contains("no layout is named"), "{unnamed}");
        let many = of(&[("layout.name", "messaging"), ("layout.relays", "many")]);
        let expected = Layout::messaging().with_sharing(Sharing::Rows);
        assert_eq!(many.layout().unwrap(), Some(expected));
    }

    #[test]
    fn columns_override_a_preset_or_are_refused() {
        let debezium =
            [("layout.name", "debezium"), ("layout.order", "at"), ("layout.key", "none")];
        let layout = format!("{:?}", of(&debezium).layout().unwrap().unwrap());
        assert!(
            layout.contains("outboxevent") && layout.contains("order: Some(\"at\")"),
            "{layout}"
        );
        assert!(layout.contains("key: None"), "{layout}");
        let babelqueue = of(&[("layout.name", "babelqueue"), ("layout.body", "b")]);
        assert!(babelqueue.layout().unwrap_err().to_string().contains("layout.body"));
        let custom = of(&[("layout.name", "custom")]).layout().unwrap_err().to_string();
        assert!(custom.contains("table is not set"), "{custom}");
        let words = of(&[("layout.name", "debezium"), ("layout.status_words", "a")]);
        assert!(words.layout().unwrap_err().to_string().contains("three words"));
    }
}
