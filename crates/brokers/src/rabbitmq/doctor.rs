//! Checks the hosts, the routing, and queue settings that lose confirmed messages.

use std::collections::BTreeSet;

use sendoff_core::store::Finding;
use sendoff_core::{Error, ErrorKind};
use serde_json::Value;

use super::address::{Address, escape};
use super::connection::Connector;
use super::management::{Failure, get};
use crate::broker_url::BrokerUrl;

const QUEUES: &str = "queue-settings";

pub(super) async fn examine(connector: &Connector) -> Vec<Finding> {
    let address = &connector.address;
    let (mut reached, mut errors) = (None, Vec::new());
    for endpoint in &address.endpoints {
        match connector.connect_to(endpoint).await {
            Ok(connection) if reached.is_some() => connection.close().await,
            Ok(connection) => reached = Some(connection),
            Err(error) => errors.push(error),
        }
    }
    let next = |error: &Error| error.what_next().unwrap_or_default().to_owned();
    let failure = |error: &Error| Finding::failure("target", error.to_string(), next(error));
    let Some(connection) = reached else { return errors.iter().map(failure).collect() };
    let find = async {
        if let Some(queue) = &address.queue {
            connection.find_queue(queue).await?;
        }
        connection.find_exchange(&address.exchange).await
    };
    let found = connector.within("looking up the exchange and queue", find).await;
    connection.close().await;
    let mut findings = vec![match &found {
        Ok(()) => Finding::ok("target", format!("{} exists", address.shown)),
        Err(error) if address.create && error.kind() == ErrorKind::NotFound => {
            Finding::ok("target", format!("{} will be created on first use", address.shown))
        }
        Err(error) => failure(error),
    }];
    findings.extend(
        errors.iter().map(|error| Finding::warning("hosts", error.to_string(), next(error))),
    );
    if found.is_ok() {
        let inspected = match &address.management {
            Some(api) => inspect(address, api).await,
            None => Err("the URL has no `management` parameter".into()),
        };
        findings.extend(inspected.unwrap_or_else(|error| {
            vec![Finding::warning(
                QUEUES,
                format!("bindings, durability and limits were not checked: {error}"),
                "set management=http://HOST:15672 in the URL, with a user that has the `management` tag",
            )]
        }));
    }
    findings
}

async fn inspect(address: &Address, api: &BrokerUrl) -> Result<Vec<Finding>, Failure> {
    let vhost = escape(&address.login.vhost);
    let overview: Value = get(address, api, "overview").await?;
    let exchanges: Vec<Value> = get(address, api, &format!("exchanges/{vhost}")).await?;
    let bindings: Vec<Value> = get(address, api, &format!("bindings/{vhost}")).await?;
    let queues: Vec<Value> = get(address, api, &format!("queues/{vhost}")).await?;
    let names = match &address.queue {
        Some(queue) if address.exchange.is_empty() => BTreeSet::from([queue.as_str()]),
        _ => routed_queues(address.exchange.as_str(), &exchanges, &bindings),
    };
    if names.is_empty() {
        let found = "no queue is bound to the exchange, so messages will be returned";
        return Ok(vec![Finding::warning("bindings", found, "bind a durable queue")]);
    }
    let is_version_3 = text(&overview["rabbitmq_version"]).starts_with("3.");
    let queues = queues.iter().filter(|queue| names.contains(text(&queue["name"])));
    let mut findings: Vec<_> = queues.flat_map(|queue| losses(queue, is_version_3)).collect();
    if findings.is_empty() {
        findings.push(Finding::ok(
            QUEUES,
            format!("no queue discards messages ({} checked)", names.len()),
        ));
    }
    Ok(findings)
}

/// Follows exchange-to-exchange bindings and `alternate-exchange` arguments.
fn routed_queues<'a>(
    start: &'a str,
    exchanges: &'a [Value],
    bindings: &'a [Value],
) -> BTreeSet<&'a str> {
    let (mut queues, mut seen, mut pending) = (BTreeSet::new(), BTreeSet::new(), vec![start]);
    while let Some(name) = pending.pop() {
        if !seen.insert(name) {
            continue;
        }
        let exchange = exchanges.iter().find(|exchange| exchange["name"] == name);
        pending.extend(exchange.and_then(|it| it["arguments"]["alternate-exchange"].as_str()));
        for binding in bindings.iter().filter(|binding| binding["source"] == name) {
            if binding["destination_type"] == "queue" {
                queues.insert(text(&binding["destination"]));
            } else {
                pending.push(text(&binding["destination"]));
            }
        }
    }
    queues
}

fn losses(queue: &Value, is_version_3: bool) -> Vec<Finding> {
    let policy = &queue["effective_policy_definition"];
    let setting = |name: &str| queue["arguments"].get(format!("x-{name}")).or(policy.get(name));
    let has = |name| setting(name).is_some();
    let discards = !has("dead-letter-exchange");
    let is_quorum = queue["type"] == "quorum";
    // Quorum queues do not support `reject-publish-dlx`.
    let rejects = setting("overflow").is_some_and(|mode| {
        mode == "reject-publish" || (!is_quorum && mode == "reject-publish-dlx")
    });
    let delivery_limit = setting("delivery-limit").and_then(Value::as_i64);
    let limits_deliveries =
        delivery_limit.map_or(!is_version_3, |limit| (0..1_000_000).contains(&limit));
    let rules = [
        (
            queue["durable"] == false,
            "is not durable: a restart deletes it",
            "recreate it as a durable queue",
        ),
        (
            queue["auto_delete"] == true || queue["exclusive"] == true || has("expires"),
            "is deleted with its messages when unused",
            "remove auto-delete, exclusive and expires",
        ),
        (
            discards && !rejects && (has("max-length") || has("max-length-bytes")),
            "drops its oldest messages when full",
            "set overflow to reject-publish",
        ),
        (
            discards && has("message-ttl"),
            "drops messages after message-ttl",
            "remove it or set a dead-letter exchange",
        ),
        (
            discards && is_quorum && limits_deliveries,
            "drops messages at its delivery-limit (20 by default since RabbitMQ 4)",
            "raise it to a million or set a dead-letter exchange",
        ),
        (
            policy.is_null(),
            "has not reported its policy",
            "retry in a few seconds, and check that its node is up and collects statistics",
        ),
    ];
    let name = text(&queue["name"]);
    let broken = rules.into_iter().filter(|(applies, ..)| *applies);
    broken
        .map(|(_, what, next)| Finding::warning(QUEUES, format!("queue {name:?} {what}"), next))
        .collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
