//! Searches a JSON or YAML document for connectors and workers.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Found, ReadText, WORKER, WRITTEN, server};
use crate::debezium::import::properties::{Properties, flatten, java, options};

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";

/// `name` is that of the enclosing object.
pub(super) fn search(
    value: &Value,
    name: Option<&str>,
    found: &mut Found,
    read: ReadText<'_>,
) -> Result<(), String> {
    let name = value["name"].as_str().or(value["metadata"]["name"].as_str()).or(name);
    let (spec, is_connector) = (&value["spec"], value.get("connector.class").is_some());
    let mut connector = match value["kind"].as_str() {
        Some("KafkaConnect") => {
            found.workers.push(strimzi_worker(spec, name)?);
            return Ok(());
        }
        Some("DebeziumServer") => server::of_resource(spec),
        Some("KafkaConnector" | "Connector") if spec["class"].is_string() => {
            let config = spec.get("config").or(spec.get("configs"));
            let mut connector = config.map(options).transpose()?.unwrap_or_default();
            for (option, value) in [
                ("connector.class", &spec["class"]),
                (WORKER, &value["metadata"]["labels"][WORKER]),
            ] {
                connector.extend(value.as_str().map(|value| (option.to_owned(), value.to_owned())));
            }
            connector
        }
        _ if is_connector => options(value)?,
        _ => {
            found.workers.extend(image_worker(value)?);
            let variables = variables(value);
            found.workers.extend(container_worker(&variables, false)?);
            let Some(connector) = server::of_options(&variables) else {
                return descend(value, name, found, read);
            };
            connector
        }
    };
    connector.extend(name.map(|name| ("name".to_owned(), name.to_owned())));
    found.connectors.push(Properties(connector));
    Ok(())
}

fn descend(
    value: &Value,
    name: Option<&str>,
    found: &mut Found,
    read: ReadText<'_>,
) -> Result<(), String> {
    match value {
        Value::Array(items) => items.iter().try_for_each(|it| search(it, name, found, read)),
        Value::Object(members) => members.values().try_for_each(|it| search(it, name, found, read)),
        // A file in a ConfigMap, or a command.
        Value::String(inner)
            if inner.contains("connector.class") && inner.contains(['\n', '{']) =>
        {
            read(inner, found)
        }
        _ => Ok(()),
    }
}

/// The options or environment variables directly in an object or a list.
fn variables(value: &Value) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for (name, member) in value.as_object().into_iter().flatten() {
        if !member.is_object() || name == "debezium" {
            flatten(name, member, &mut all);
        }
    }
    for item in value.as_array().into_iter().flatten() {
        if let Some((name, value)) = item.as_str().and_then(|text| text.split_once('=')) {
            all.insert(name.trim().to_owned(), value.trim().to_owned());
        } else if let Some(name) = item["name"].as_str() {
            // Without a value, it comes from a Secret.
            let value =
                item["value"].as_str().map_or_else(|| format!("${{{name}}}"), str::to_owned);
            all.insert(name.to_owned(), value);
        }
    }
    all
}

fn json_converters() -> BTreeMap<String, String> {
    ["key.converter", "value.converter"].map(|it| (it.to_owned(), JSON_CONVERTER.to_owned())).into()
}

/// A Compose service or a container that runs an image of Kafka Connect.
fn image_worker(container: &Value) -> Result<Option<Properties>, String> {
    let mut parts = container["image"].as_str().unwrap_or("").split(['/', ':', '@']);
    let is_connect = parts.any(|part| part.trim_end_matches("-base").ends_with("connect"));
    let environment = container.get("environment").unwrap_or(&container["env"]);
    let worker = container_worker(&variables(environment), is_connect)?;
    Ok(worker.filter(|worker| worker.get("bootstrap.servers").is_some()))
}

/// The environment of Confluent's, Debezium's or Strimzi's image, or a worker's options as JSON.
/// Other programs have `BOOTSTRAP_SERVERS` too, so that is enough only if `is_connect`.
pub(super) fn container_worker(
    variables: &BTreeMap<String, String>,
    is_connect: bool,
) -> Result<Option<Properties>, String> {
    for prefix in ["KAFKA_CONNECT_", "CONNECT_"] {
        if let Some(properties) = variables.get(&format!("{prefix}CONFIGURATION")) {
            let get = |name: &str| variables.get(&format!("{prefix}{name}")).map(String::as_str);
            let properties =
                java(properties).map_err(|why| format!("{prefix}CONFIGURATION: {why}"))?;
            return Ok(Some(strimzi_image_worker(properties, get)));
        }
    }
    let has = |name: &str| variables.contains_key(name);
    if has("bootstrap.servers") && has("key.converter") {
        return Ok(Some(Properties(variables.clone())));
    }
    let is_debeziums = has("BOOTSTRAP_SERVERS") && (is_connect || has("CONFIG_STORAGE_TOPIC"));
    let mut worker = if is_debeziums { json_converters() } else { BTreeMap::new() };
    for (name, value) in variables {
        let bare =
            ["BOOTSTRAP_SERVERS", "KEY_CONVERTER", "VALUE_CONVERTER"].contains(&name.as_str());
        if let Some(option) = name.strip_prefix("CONNECT_").or(bare.then_some(name)) {
            let option = option.to_lowercase().replace('_', ".");
            worker.insert(format!("{WRITTEN}{option}"), name.clone());
            worker.insert(option, value.clone());
        }
    }
    let is_worker = is_connect || is_debeziums || has("CONNECT_BOOTSTRAP_SERVERS");
    Ok((is_worker && !worker.is_empty()).then_some(Properties(worker)))
}

/// Strimzi's image takes properties in one variable, and the brokers and login from others.
fn strimzi_image_worker<'a>(
    mut worker: BTreeMap<String, String>,
    get: impl Fn(&str) -> Option<&'a str>,
) -> Properties {
    let get = |name| get(name).filter(|value| !value.is_empty());
    let mechanism = get("SASL_MECHANISM").map(|it| if it == "oauth" { "OAUTHBEARER" } else { it });
    let has_tls = get("TLS").or(get("TLS_ENABLED")) == Some("true");
    let protocol = protocol(mechanism, has_tls);
    for (option, value) in [
        ("bootstrap.servers", get("BOOTSTRAP_SERVERS")),
        ("producer.security.protocol", (has_tls || mechanism.is_some()).then_some(&*protocol)),
        ("producer.sasl.mechanism", mechanism),
        ("producer.ssl.truststore.type", get("TRUSTED_CERTS").map(|_| "PKCS12")),
        ("producer.ssl.keystore.type", get("TLS_AUTH_CERT").map(|_| "PKCS12")),
    ] {
        if let Some(value) = value {
            worker.entry(option.to_owned()).or_insert_with(|| value.to_owned());
        }
    }
    Properties(worker)
}

fn protocol(mechanism: Option<&str>, has_tls: bool) -> String {
    let sasl = if mechanism.is_some() { "SASL_" } else { "" };
    format!("{sasl}{}", if has_tls { "SSL" } else { "PLAINTEXT" })
}

fn strimzi_worker(spec: &Value, name: Option<&str>) -> Result<Properties, String> {
    let mut worker = json_converters();
    worker.extend(
        spec.get("config").filter(|it| !it.is_null()).map(options).transpose()?.unwrap_or_default(),
    );
    let login = &spec["authentication"];
    let kind = login["type"].as_str().unwrap_or("");
    let mechanism = match kind {
        "oauth" => Some("OAUTHBEARER"),
        "custom" => login["config"]["sasl.mechanism"].as_str(),
        "" | "tls" => None,
        other => Some(other),
    };
    let protocol = protocol(mechanism, spec.get("tls").is_some());
    let has_authority = spec["tls"]["trustedCertificates"].get(0).is_some();
    flatten("producer", &login["config"], &mut worker);
    for (option, value) in [
        ("name", name),
        ("bootstrap.servers", spec["bootstrapServers"].as_str()),
        ("producer.security.protocol", Some(&protocol)),
        ("producer.sasl.mechanism", mechanism),
        ("producer.sasl.oauthbearer.token.endpoint.url", login["tokenEndpointUri"].as_str()),
        ("producer.sasl.oauthbearer.client.credentials.client.id", login["clientId"].as_str()),
        ("producer.sasl.oauthbearer.scope", login["scope"].as_str()),
        ("producer.sasl.oauthbearer.audience", login["audience"].as_str()),
        ("producer.ssl.truststore.type", has_authority.then_some("Secret")),
        ("producer.ssl.keystore.type", (kind == "tls").then_some("Secret")),
    ] {
        worker.extend(value.map(|value| (option.to_owned(), value.to_owned())));
    }
    Ok(Properties(worker))
}
