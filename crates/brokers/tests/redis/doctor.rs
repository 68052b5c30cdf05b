//! The doctor's checks.

use std::time::Duration;

use sendoff_brokers::{Target, TargetOptions};
use sendoff_conformance::servers::Redis;

use super::failover::replica_of;
use super::server::{patient, query, run};

async fn problems(url: &str) -> Vec<String> {
    let target = Target::read(&patient(url)).unwrap();
    let findings = target.examine(&TargetOptions::default(), Duration::ZERO).await;
    let problems = findings.iter().filter(|finding| finding.next.is_some());
    problems
        .map(|finding| format!("{:?} {}: {}", finding.grade, finding.check, finding.found))
        .collect()
}

async fn expect_only(url: &str, start: &str) {
    let problems = problems(url).await;
    assert!(problems.len() == 1 && problems[0].starts_with(start), "{start}: {problems:?}");
}

#[tokio::test]
async fn each_setting_that_loses_messages_is_reported() {
    for (line, start) in [
        ("appendonly no", "Failure persistence: Redis has no append-only file"),
        ("appendfsync everysec", "Warning persistence: appendfsync is everysec"),
        ("no-appendfsync-on-rewrite yes", "Warning persistence: no-appendfsync"),
        ("rename-command CONFIG \"\"", "Warning persistence: not checked"),
        ("maxmemory 1gb\nmaxmemory-policy allkeys-lru", "Failure persistence: Redis deletes"),
        ("maxmemory 1", "Warning eviction"),
    ] {
        let server = Redis::start_with(&[line]).unwrap();
        expect_only(&server.url(), start).await;
    }
}

#[tokio::test]
async fn the_url_is_checked_against_the_server() {
    let server = Redis::start().unwrap();
    let url = format!("{}?stream=t", server.url());
    assert_eq!(problems(&url).await, [""; 0]);
    assert_eq!(query::<u8>(&server, "DBSIZE"), 0);
    expect_only(&format!("{url}&maxlen=5"), "Warning trimming").await;
    run(&server, "SET t 1");
    expect_only(&url, "Failure target: key \"t\" is a string").await;
    let replica = replica_of(&server).await;
    expect_only(&server.url(), "Warning replication").await;
    expect_only(&replica.url(), "Failure target").await;
}
