//! Debezium connector configurations, and the payloads that the router expands.

use sendoff_core::store::{Cell, ExternalRow, ReadRow, TableColumn};
use sendoff_formats::debezium::{EventRouter, Properties, Source, import};
use sendoff_formats::json::Json;

use crate::Target;

/// The router accepts whatever the import produces.
pub(crate) const CONNECTOR: Target = Target {
    name: "debezium-connector",
    run: connector,
    seeds: &[
        b"transforms.o.route.topic.regex=(?<a>\\\\w+)(\\u002e)\ntransforms.o.route.topic.replacement=$21${a}",
        b"transforms.o.table.fields.additional.placement : a:header:b,\\\n c:envelope\ntopic.prefix=p",
        b"kind: KafkaConnector\nspec: &s\n  class: Postgres\n  config: {a: '${b:-c}'}\n---\nd: {<<: *s}",
        b"curl -d '{\"connector.class\": \"'$A'\"}'",
    ],
};

/// The JSON converter writes JSON for any payload and column default.
pub(crate) const PAYLOAD: Target = Target {
    name: "debezium-payload",
    run: payload,
    seeds: &[
        br#"{"a":[{"b":1e9,"c":[[]]},null,{"d":"\u001f"}],"e":-0} x"#,
        b"('it''s'::text || f())",
    ],
};

fn connector(data: &[u8]) {
    const REQUIRED: &str = "connector.class=Postgres\ntable.include.list=a.b\ntransforms=o
        transforms.o.type=EventRouter\nkey.converter=JsonConverter\nvalue.converter=JsonConverter";
    let text = String::from_utf8_lossy(data);
    if let Ok(source) = Source::parse(&text, None) {
        drop(source.import(&|_| None));
    }
    let text = format!("{REQUIRED}\n{text}");
    let Ok(Ok(import)) = Properties::parse(&text).map(|it| import(it, Properties::default()))
    else {
        return;
    };
    let own = import.settings.iter().filter(|(key, _)| key.starts_with("debezium."));
    let own: Vec<_> = own.map(|(key, value)| (*key, value.as_str())).collect();
    assert!(EventRouter::new(&own).is_ok() || own.iter().any(|(_, value)| value.contains("<<")));
}

fn payload(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let names = ["id", "aggregatetype", "aggregateid", "payload"].map(str::to_owned);
    let table = names.clone().map(|name| {
        let mut column = TableColumn::default();
        (column.name, column.type_name, column.default) =
            (name, "text".into(), Some(text.to_string()));
        column
    });
    let router = EventRouter::new(&[
        ("debezium.key_converter", "json-with-schema"),
        ("debezium.value_converter", "json"),
        ("debezium.expand_json", "true"),
    ]);
    let Ok(Ok(Some(router))) = router.map(|it| it.for_table(&table)) else {
        panic!("valid settings were refused")
    };
    let cells = ["1", "t", "k", &text].map(|text| Cell::Text(text.to_owned()));
    if let Ok(message) = router.read(&ExternalRow::new(names.into(), cells.into())) {
        assert!(Json::parse(message.body()).is_ok());
    }
}
