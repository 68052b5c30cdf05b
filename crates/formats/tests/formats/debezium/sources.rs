//! The kinds of file that a connector is kept in.

use sendoff_formats::debezium::{Import, Source};

const OPTIONS: [(&str, &str); 7] = [
    ("connector.class", "io.debezium.connector.postgresql.PostgresConnector"),
    ("table.include.list", "public.events"),
    ("key.converter", "StringConverter"),
    ("value.converter", "StringConverter"),
    ("transforms", "o"),
    ("transforms.o.type", "io.debezium.transforms.outbox.EventRouter"),
    ("transforms.o.route.topic.replacement", "${STAGE}.${routedByValue}"),
];

/// The options, each written as `form` with `K` and `V`.
fn written(form: &str, separator: &str) -> String {
    let (before, rest) = form.split_once('K').unwrap();
    let (between, after) = rest.split_once('V').unwrap();
    OPTIONS.map(|(name, value)| [before, name, between, value, after].concat()).join(separator)
}

fn import(text: &str, name: Option<&str>) -> Import {
    let source = Source::parse(text, name).unwrap_or_else(|error| panic!("{error}\n{text}"));
    let stage = |name: &str| (name == "STAGE").then(|| "live".to_owned());
    source.import(&stage).unwrap_or_else(|all| panic!("{all:?}\n{text}"))
}

fn strimzi(name: &str) -> String {
    let (class, config) = (OPTIONS[0].1, written("    K: V # why", "\n"));
    let config = config.split_once('\n').unwrap().1;
    format!(
        "kind: KafkaConnector\nmetadata:\n  name: {name}\nspec:\n  class: {class}\n  config:\n{config}\n"
    )
}

#[test]
fn every_form_of_a_connector_gives_the_same_settings() {
    let (properties, members) = (written("K=V", "\n"), written(r#""K": "V""#, ",\n"));
    let body = format!("{{\"name\": \"n\", \"config\": {{{members}}}}}");
    let expected = import(&properties, None);
    assert!(expected.to_toml().contains(r#"topic_replacement = "live.${routedByValue}""#));
    for text in [
        format!("// A comment\n{{\n{members},\n}}"),
        format!("[{body}]"),
        written("K: \"V\"", "\n"),
        strimzi("n"),
        strimzi("n").replace("${STAGE}", "{{ .STAGE | lower }}"),
        format!("kind: ConfigMap\ndata:\n  connector.properties: |\n{}", written("    K=V", "\n")),
        format!(
            "#!/bin/sh\ncurl -d '{}' \\\n  \"$CONNECT\"",
            body.replace("${STAGE}", "'\"$STAGE\"'")
        ),
        format!("curl -d \"{}\" connect", body.replace('"', "\\\"")),
        format!("curl -d @- connect <<END\n{}\nEND", body.replace("${r", "\\${r")),
        format!("# Set-up\n```sh\nmake\n```\nThen:\n```json\n{body}\n```"),
        format!("### Register\nPOST {{{{connect}}}}/connectors\n\n{body}\n\n---\nGET /connectors"),
        format!(
            "---\nCREATE SOURCE CONNECTOR n WITH (\n{}); -- a: b: c",
            written("'K' = 'V'", ",\n")
        ),
        format!("CREATE SOURCE CONNECTOR n WITH (\n{});", written("'K' = 'V'", ",\n")),
    ] {
        assert_eq!(import(&text, None), expected, "{text}");
    }
}

#[test]
fn strimzis_worker_is_read_and_one_of_several_connectors_is_chosen() {
    let worker = "kind: KafkaConnect\nspec:\n  bootstrapServers: k:9093\n  tls: {}
  authentication: {type: scram-sha-512}\n  config:\n    value.converter.schemas.enable: false";
    let bare = strimzi("b").replace("    value.converter", "    # value.converter");
    let all = [worker, &strimzi("a"), &bare].join("\n---\n");
    assert!(Source::parse(&all, None).unwrap_err().to_string().contains("connectors are a, b"));
    let toml = import(&all, Some("b")).to_toml();
    assert!(toml.contains(r#"value_converter = "json""#), "{toml}");
    assert!(toml.contains("kafkas://USER:PASSWORD@k:9093?sasl.mechanism=SCRAM-SHA-512"), "{toml}");
}

#[test]
fn debezium_server_has_its_own_formats() {
    let properties = written("debezium.source.K=V", "\n")
        .replace("source.transforms", "transforms")
        + "\ndebezium.format.schemas.enable=false\ndebezium.format.key=simplestring
           debezium.sink.type=kafka\ndebezium.sink.kafka.producer.bootstrap.servers=k:1";
    let variables = properties.lines().map(|line| {
        let (name, value) = line.trim().split_once('=').unwrap();
        format!("    - {}={value}\n", name.to_uppercase().replace('.', "_"))
    });
    let compose = format!("server:\n  environment:\n{}", variables.collect::<String>());
    for text in [properties.as_str(), &compose, &properties.replace("k:1", "\"k:1\"")] {
        let toml = import(text, None).to_toml();
        let formats =
            "key_converter = \"string\"\nvalue_converter = \"json\"\nheader_converter = \"json\"";
        assert!(toml.contains(formats) && toml.contains("kafka://k:1"), "{toml}");
    }
}

#[test]
fn a_malformed_or_explosive_file_is_refused_without_its_values() {
    let copies = (1..40).map(|n| format!("  a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1));
    let aliases = format!("all:\n  a0: &a0 hush\n{}", copies.collect::<String>());
    let nested = format!("all:\n  {}hush", "- ".repeat(10_000));
    for text in
        [&aliases, &nested, "spec:\n  a: 'hush", "spec:\n{{- if hush }}\n", "a=hush", "{\"hush\""]
    {
        assert!(!Source::parse(text, None).unwrap_err().to_string().contains("hush"));
    }
}

#[test]
fn a_workers_environment_is_read_from_an_env_file_or_a_compose_service() {
    let schemas = "CONNECT_VALUE_CONVERTER_SCHEMAS_ENABLE";
    for worker in [
        format!("BOOTSTRAP_SERVERS=k:1\n{schemas}=false"),
        format!("BOOTSTRAP_SERVERS=k:1  # why\n{schemas}='false' # it's 'off'"),
        format!(
            "export CONNECT_BOOTSTRAP_SERVERS='k:1'\nCONNECT_VALUE_CONVERTER=JsonConverter\n{schemas}=false"
        ),
        format!(
            "services:
  app: {{image: shop, environment: [BOOTSTRAP_SERVERS=other]}}
  cdc: {{image: 'debezium/connect:1.9', environment: ['BOOTSTRAP_SERVERS=k:1', {schemas}=false]}}"
        ),
    ] {
        assert_has_the_workers_settings(&worker);
    }
}

fn with_worker(worker: &str) -> String {
    let connector = written("K=V", "\n").replace("value.converter", "# value.converter");
    let mut source = Source::parse(&connector, None).unwrap();
    source.read_worker(worker).unwrap_or_else(|error| panic!("{error}\n{worker}"));
    source.import(&|_| None).unwrap().to_toml()
}

fn assert_has_the_workers_settings(worker: &str) {
    let toml = with_worker(worker);
    let expected = [r#"to = "kafka://k:1""#, r#"value_converter = "json""#];
    assert!(expected.iter().all(|line| toml.contains(line)), "{worker}\n{toml}");
}

#[test]
fn strimzis_image_has_its_properties_in_one_variable() {
    let compose = "services:\n  cdc:\n    build: .\n    environment:
      - KAFKA_CONNECT_BOOTSTRAP_SERVERS=k:1\n      - |\n        KAFKA_CONNECT_CONFIGURATION=
        value.converter=JsonConverter\n        value.converter.schemas.enable=false";
    assert_has_the_workers_settings(compose);
    let login = "\n      - KAFKA_CONNECT_TLS=true\n      - KAFKA_CONNECT_SASL_MECHANISM=plain";
    let toml = with_worker(&format!("{compose}{login}"));
    assert!(toml.contains("kafkas://USER:PASSWORD@k:1?sasl.mechanism=PLAIN"), "{toml}");
}

#[test]
fn a_compose_file_is_read_as_compose_reads_it() {
    let (brokers, schemas) = ("BOOTSTRAP_SERVERS", "CONNECT_VALUE_CONVERTER_SCHEMAS_ENABLE");
    let service =
        format!("{{image: connect, environment: {{{brokers}: 'k:1', {schemas}: false}}}}");
    let plain = format!("services:\n  cdc: {service}\n");
    let partial = plain.replace("false", "true");
    let member = |name: &str| {
        format!(
            "  {name}: {{extends: cdc, environment: [CONNECT_REST_ADVERTISED_HOST_NAME={name}]}}\n"
        )
    };
    for compose in [
        format!("{{services: {{cdc: {service}}}}}"),
        format!("'services': &all\n  cdc: !override {service}"),
        format!("{plain}  app:\n    command: [\n    a,\n  b\n]\n    user: \"a\n  b\"#c"),
        format!("{plain}  app:\n    command: |\n      ```\n      {{{{ end }}}}"),
        plain.replace("k:1", "${KAFKA-k:1}"),
        plain.replace("k:1", "${KAFKA:-${OTHER:-k:1}}"),
        format!("{plain}{}{}", member("a"), member("b")),
        format!("{partial}---\nservices:\n  cdc:\n    environment: [{schemas}=false]"),
        format!(
            "{}  own: {{extends: cdc, image: connect, environment: [{schemas}=false]}}",
            partial.replace("image: connect, ", "")
        ),
        format!(
            "x-env: &env {{CONNECT_{brokers}: 'k:1', CONNECT_VALUE_CONVERTER: JsonConverter}}\nservices:\n  cdc: {{build: ., environment: {{<<: *env, {schemas}: false}}}}"
        ),
    ] {
        assert_has_the_workers_settings(&compose);
    }
    let toml = with_worker(&plain.replace("image:", "env_file: a.env, image:"));
    assert!(toml.contains("env_file was not read"), "{toml}");
}

#[test]
fn a_heartbeat_query_that_will_no_longer_run_gets_a_warning() {
    let connector = written("K=V", "\n") + "\nheartbeat.action.query=UPDATE jobs SET seen = now()";
    for text in [connector.replace("postgresql.Postgres", "mysql.MySql"), connector] {
        assert!(import(&text, None).to_toml().contains("query will no longer run"));
    }
}

#[test]
fn a_worker_file_without_worker_settings_is_refused() {
    let mut source = Source::parse(&written("K=V", "\n"), None).unwrap();
    for worker in ["a=b", "CONNECT_TIMEOUT=1", r#"{"a": "b"}"#, "services:\n  app: {image: shop}"] {
        let error = source.read_worker(worker).unwrap_err().to_string();
        assert!(error.contains("no worker settings"), "{error}");
    }
}

#[test]
fn an_invisible_fault_in_yaml_is_named() {
    for (text, cause) in [("spec:\n\ta: b", "tabs"), ("spec:\n  a:\u{a0}b\n  c: d", "no-break")] {
        let error = Source::parse(text, None).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_helm_template_that_cannot_be_parsed_has_to_be_rendered() {
    for text in ["spec:\n  name: {{ include \"x\" . }}-config", "spec:\n  {{- include \"x\" . }}"] {
        let error = Source::parse(text, None).unwrap_err().to_string();
        assert_eq!(error.matches("helm template").count(), 1, "{error}");
    }
}

#[test]
fn options_are_reported_by_the_names_in_the_files() {
    let server = written("debezium.source.K=V", "\n").replace("source.transforms", "transforms");
    let names = ["debezium.format.typo", "debezium.sink.kafka.producer.acks"];
    assert_eq!(import(&format!("{server}\n{}=1", names.join("=1\n")), None).ignored[..2], names);
    let mut source = Source::parse(&format!("{server}\nDEBEZIUM_FORMAT_VALUE=avro"), None).unwrap();
    assert_eq!(source.clone().import(&|_| None).unwrap_err()[0].option, "DEBEZIUM_FORMAT_VALUE");
    assert!(source.set("DEBEZIUM_FORMAT_VALUE", "JsonConverter"));
    assert!(source.import(&|_| None).is_ok());

    let mut source = Source::parse(&written("K=V", "\n"), None).unwrap();
    source.read_worker("CONNECT_BOOTSTRAP_SERVERS=k:1\nCONNECT_PRODUCER_ACKS=1").unwrap();
    assert_eq!(source.import(&|_| None).unwrap().ignored, ["CONNECT_PRODUCER_ACKS"]);
}

#[test]
fn nesting_is_read_up_to_the_limit_and_refused_beyond_it_in_every_syntax() {
    let json = format!(r#"{{"config": {{{}}}, "x": @}}"#, written(r#""K": "V""#, ", "));
    let yaml = strimzi("n") + "x: @";
    for (form, limit) in [
        (format!("// A comment\n{json}"), 127),
        (format!("curl -d '{json}'"), 127),
        (format!("Run:\n```json\n{json}\n```"), 127),
        (format!("kind: ConfigMap\ndata:\n  a.json: |\n    {json}"), 127),
        (json, 127),
        (format!("```yaml\n{yaml}\n```"), 128),
        (yaml, 128),
    ] {
        // The document itself is the first level.
        let with = |more| form.replace('@', &("[".repeat(more) + &"]".repeat(more)));
        assert_eq!(import(&with(limit - 1), None), import(&with(1), None));
        let error = Source::parse(&with(limit), None).unwrap_err().to_string();
        assert!(error.contains("nested too deeply"), "{form}: {error}");
    }
}

/// Scanning any of these to its end would take many minutes.
#[test]
fn endless_nesting_is_refused_early() {
    for level in ["[", "{a: ", "[']',", "[ #]\n"] {
        let error = Source::parse(&level.repeat(200_000), None).unwrap_err().to_string();
        assert!(error.contains("nested too deeply"), "{level}: {error}");
    }
}

#[test]
fn brackets_that_do_not_nest_have_no_limit() {
    let (open, flat) = ("[".repeat(13_000), "[],".repeat(8_000));
    for text in [
        format!("{}\nx={open}", written("K=V", "\n")),
        format!("CREATE SOURCE CONNECTOR n WITH ({}, 'x'='{open}');", written("'K'='V'", ",")),
        format!("{}x: '{open}'\ny: [{flat}]", strimzi("n")),
    ] {
        assert_eq!(import(&text, None).settings, import(&strimzi("n"), None).settings);
    }
}
