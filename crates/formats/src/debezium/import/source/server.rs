//! Rewrites the configuration of Debezium Server as that of a connector.

use std::collections::BTreeMap;

use serde_json::Value;

use super::WRITTEN;
use crate::debezium::import::properties::flatten;

type Options = BTreeMap<String, String>;

const PARTS: [&str; 3] = ["key", "value", "header"];

/// From properties or environment variables. `None` if they do not configure a source.
pub(super) fn of_options(given: &Options) -> Option<Options> {
    let (production, plain): (Vec<_>, _) = given.iter().partition(|it| it.0.starts_with("%prod."));
    let (mut server, mut written) = (Options::new(), Options::new());
    for (original, value) in plain.into_iter().chain(production) {
        let name = original.trim_start_matches("%prod.");
        let name = match (name.strip_prefix("debezium."), name.strip_prefix("DEBEZIUM_")) {
            (Some(name), _) => name.to_owned(),
            (_, Some(name)) => name.to_lowercase().replace('_', "."),
            _ => continue,
        };
        written.insert(name.clone(), original.clone());
        server.insert(name, value.clone());
    }
    server.contains_key("source.connector.class").then(|| connector(server, &written))
}

/// From the `spec` of the operator's `DebeziumServer` resource.
pub(super) fn of_resource(spec: &Value) -> Options {
    let mut server = Options::new();
    let sink = spec["sink"]["type"].as_str().unwrap_or("kafka");
    flatten("source", &spec["source"]["config"], &mut server);
    flatten("source.connector.class", &spec["source"]["class"], &mut server);
    flatten("sink.type", &spec["sink"]["type"], &mut server);
    flatten(&format!("sink.{sink}"), &spec["sink"]["config"], &mut server);
    for part in PARTS {
        flatten(&format!("format.{part}"), &spec["format"][part]["type"], &mut server);
        flatten(&format!("format.{part}"), &spec["format"][part]["config"], &mut server);
    }
    let transforms = spec["transforms"].as_array().into_iter().flatten().enumerate();
    let transforms: Vec<_> = transforms.map(|(index, it)| (format!("t{index}"), it)).collect();
    let aliases: Vec<_> = transforms.iter().map(|(alias, _)| alias.as_str()).collect();
    server.insert("transforms".to_owned(), aliases.join(","));
    let predicates = spec["predicates"].as_object().into_iter().flatten();
    let predicates = predicates.map(|(alias, it)| (format!("predicates.{alias}"), it));
    for (path, item) in
        transforms.iter().map(|(alias, it)| (format!("transforms.{alias}"), *it)).chain(predicates)
    {
        flatten(&path, &item["config"], &mut server);
        for name in ["type", "predicate", "negate"] {
            flatten(&format!("{path}.{name}"), &item[name], &mut server);
        }
    }
    connector(server, &Options::new())
}

/// `written` has the names that the file gives to the server's options.
fn connector(mut server: Options, written: &Options) -> Options {
    let mut connector = Options::new();
    let mut add = |option: String, name: &str, value: String, replaces: bool| {
        if replaces || !connector.contains_key(&option) {
            let name = written.get(name).cloned().unwrap_or_else(|| format!("debezium.{name}"));
            connector.extend([(format!("{WRITTEN}{option}"), name), (option, value)]);
        }
    };
    let classes = PARTS.map(|part| class(&mut server, part));
    for (name, value) in server {
        let format = name.strip_prefix("format.");
        let own = format.and_then(|it| it.split_once('.')).filter(|(part, _)| PARTS.contains(part));
        let option = if let Some((part, option)) = own {
            format!("{part}.converter.{option}")
        } else if let Some(option) = format {
            for part in PARTS {
                add(format!("{part}.converter.{option}"), &name, value.clone(), false);
            }
            continue;
        } else if let Some(option) = name.strip_prefix("sink.kafka.producer.") {
            format!("producer.override.{option}")
        } else if let Some(option) =
            name.strip_prefix("source.").filter(|it| !it.ends_with(".converter"))
        {
            option.to_owned()
        } else if name.starts_with("transforms") || name.starts_with("predicates") {
            name.clone()
        } else if (name.as_str(), value.as_str()) == ("sink.type", "kafka") {
            continue;
        } else {
            format!("debezium.{name}")
        };
        add(option, &name, value, true);
    }
    for (part, class) in PARTS.into_iter().zip(classes) {
        add(format!("{part}.converter"), &format!("format.{part}"), class, true);
    }
    connector
}

/// Takes the converter for a key, value or header. The format is JSON unless it is set.
fn class(server: &mut Options, part: &str) -> String {
    let format = server.remove(&format!("format.{part}")).unwrap_or_else(|| "json".to_owned());
    let has_registry = server
        .keys()
        .any(|name| name.starts_with("format.") && name.ends_with("apicurio.registry.url"));
    server.remove(&format!("format.{part}.class")).unwrap_or_else(|| match format.as_str() {
        "json" | "jsonbytearray" if has_registry => "apicurio".to_owned(),
        "json" | "jsonbytearray" => "JsonConverter".to_owned(),
        "simplestring" => "StringConverter".to_owned(),
        "binary" => "ByteArrayConverter".to_owned(),
        _ => format,
    })
}
