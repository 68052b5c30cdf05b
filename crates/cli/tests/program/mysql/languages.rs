//! A plain INSERT from PHP's PDO and from JDBC is a complete send.

use std::process::Command;

use super::{Shop, ids};

fn sends(program: &str, arguments: &[&str]) {
    let shop = Shop::migrated();
    let url = url::Url::parse(&shop.url).unwrap();
    let output = Command::new(program)
        .args(arguments)
        .args([url.host_str().unwrap(), &url.port().unwrap_or(3306).to_string()])
        .args([&url.path()[1..], url.username(), url.password().unwrap_or_default()])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/mysql"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(output.stdout, b"1062", "a repeated id is a duplicate key: {output:?}");
    let arrived = shop.folder.arrived("orders.placed");
    assert_eq!(ids(&arrived), ["first", "second"]);
    for message in arrived {
        assert_eq!(message["key"], "Zoë");
        assert_eq!(message["body"], r#"{"item":"🎪 \"tent\""}"#);
    }
}

#[test]
fn php_sends_with_pdo() {
    sends("php", &["order.php"]);
}

#[test]
fn java_sends_with_jdbc() {
    sends("java", &["-cp", "/usr/share/java/mariadb-java-client.jar", "Order.java"]);
}
