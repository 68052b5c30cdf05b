//! The translation of a connector's options.

use sendoff_formats::debezium::{self, Import, Properties};

const CONNECTOR: &str = "connector.class=PostgresConnector
    plugin.name=pgoutput
    topic.prefix=shop
    table.include.list=public.events
    transforms=o
    transforms.o.type=io.debezium.transforms.outbox.EventRouter";
const WORKER: &str = "key.converter=StringConverter
    value.converter=JsonConverter
    bootstrap.servers=PLAINTEXT://a:1, b:2";

fn import(options: &str, worker: &str) -> Result<Import, Vec<String>> {
    let connector = Properties::parse(&format!("{CONNECTOR}\n{options}")).unwrap();
    let import = debezium::import(connector, Properties::parse(worker).unwrap());
    import.map_err(|all| all.into_iter().map(|one| one.option).collect())
}

#[test]
fn json_and_properties_are_equivalent() {
    let json = r#"{"a":"x,y","b":true,"c":5,"d":"é\\w","unset":null}"#;
    let properties = Properties::parse("! note\\\na = x,\\\n  y \nb:true\n c 5\nd=\\u00e9\\\\w");
    for text in [json, &format!(r#"{{"name":"n","config":{json},"tasks":[]}}"#)] {
        assert_eq!(&Properties::parse(text).unwrap(), properties.as_ref().unwrap());
    }
    for malformed in
        [r#"{"a":"hush""#, r#"{"a":["hush"]}"#, r#"["hush"]"#, "a=\\uhush", "hush", "a='hush'", ""]
    {
        assert!(!Properties::parse(malformed).unwrap_err().to_string().contains("hush"));
    }
}

#[test]
fn options_become_settings_or_notes() {
    let sasl = "producer.override.security.protocol=SASL_SSL
        producer.override.sasl.mechanism=PLAIN
        producer.override.sasl.jaas.config=hush";
    let database =
        "database.hostname=h\ndatabase.user=a@b\ndatabase.dbname=d\ndatabase.sslmode=require";
    let predicate = "transforms.o.predicate=p\npredicates.p.pattern=shop.public.*
        predicates.p.type=org.apache.kafka.connect.transforms.predicates.TopicNameMatches";
    for (options, line) in [
        ("", r#"to = "kafka://a:1,b:2""#),
        (sasl, "kafkas://USER:PASSWORD@a:1,b:2?sasl.mechanism=PLAIN"),
        (database, r#"store = "postgres://a%40b@h:5432/d?sslmode=require""#),
        (predicate, r#"slot = "debezium""#),
        ("plugin.name=decoderbufs", "Only a pgoutput slot"),
        ("value.converter.schemas.enable=false", r#"value_converter = "json-with-schema""#),
        ("transforms.o.route.tombstone.on.empty.payload=TRUE", r#"tombstones = "true""#),
        (
            "transforms.o.table.fields.additional.placement=a:envelope",
            r#"schema_prefix = "shop.public.events""#,
        ),
    ] {
        let toml = import(options, WORKER).unwrap().to_toml();
        assert!(toml.contains(line) && !toml.contains("hush"), "{toml}");
    }
}

#[test]
fn nothing_is_guessed() {
    assert_eq!(import("", "group.id=connect").unwrap_err(), ["key.converter", "value.converter"]);
    let second = "transforms=o,x\ntransforms.x.type=InsertField";
    assert_eq!(import(second, WORKER).unwrap_err(), ["transforms.x.type"]);
    for option in [
        "connector.class=io.debezium.connector.mysql.MySqlConnector",
        "value.converter=io.confluent.connect.avro.AvroConverter",
        "table.include.list=public.a,public.b",
        "table.include.list=public.outbox.*",
        "slot.name=${env:SLOT}",
        "slot.drop.on.stop=true",
        "plugin.name=pgouput",
        "skipped.operations=u,c",
        "column.mask.with.5.chars=public.events.payload",
        "producer.override.partitioner.class=Own",
        "transforms.o.predicate=missing",
        "transforms.o.route.topic.regex=(?=a).*",
        "transforms.o.route.topic.replacement=${other}",
        "transforms.o.table.expand.json.payload=yes",
        "transforms.o.table.fields.additional.placement=type:footer",
        "transforms.o.misspelt=1",
    ] {
        assert_eq!(import(option, WORKER).unwrap_err(), [option.split_once('=').unwrap().0]);
    }
}
