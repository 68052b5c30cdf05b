//! `sendoff doctor`: examines the store, the settings and the target.
//!
//! Stores and targets provide their own checks. This module adds those on settings.

use std::time::Duration;

use sendoff_brokers::target_drivers;
use sendoff_core::Error;
use sendoff_core::inbox::{ConsumerName, judge_inbox_retention};
use sendoff_core::relay::TARGET_DEFAULT;
use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Doctor, Finding, Grade, Stall, StallCause};
use sendoff_server::operations::doctor::{examine, name_targets, stalled};
use sendoff_server::operations::subscribers;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::arguments::DoctorArguments;
use crate::configuration::{Configuration, parse_duration, settings};
use crate::exit::{CommandResult, Exit, Failure};
use crate::layout::Table;
use crate::output::{Format, counted, shown};
use crate::stall::{self, Read};
use crate::store::Store;
use crate::target::subscriber;

/// The consumer name used if none is given, so that only the stream is checked.
const NO_CONSUMER: &str = "sendoff-doctor";
/// The time allowed for checking whether a target explains a stall.
const TARGET_TIMEOUT: Duration = Duration::from_secs(6);
/// A relay takes free lanes within two seconds. A spare worker of a large fleet can need almost eight.
const HANDOVER_MAX: Duration = Duration::from_secs(10);
const RECHECK_EVERY: Duration = Duration::from_secs(1);

/// Runs the checks. The exit code reflects the worst finding.
pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &DoctorArguments,
    format: Format,
) -> CommandResult {
    let duration =
        |operation, text: &str| parse_duration(text).map_err(|why| Error::invalid(operation, why));
    let limits = Limits {
        old_transaction: duration("reading --old-transaction", &arguments.old_transaction)?,
        oldest_due: duration("reading --oldest-due", &arguments.oldest_due)?,
        lanes: !matches!(configuration.row_locks(), Ok(Some(_))),
    };
    let (mut findings, mut stall) = match store(configuration, &limits).await {
        Ok(Read::Done(findings, stall)) => (findings, stall),
        Ok(Read::Blocked(stall)) => (Vec::new(), Some(stall)),
        Err(Failure::Error { error, exit }) if exit != Exit::Usage => {
            (vec![not_found(&error)], None)
        }
        Err(failure) => return Err(failure),
    };
    if !stall.as_ref().is_some_and(|stall| stall.blocks_reads) {
        findings.extend(inbox(configuration, arguments).await?);
    }
    #[cfg(feature = "postgres")]
    if !stall.as_ref().is_some_and(|stall| stall.blocks_reads) {
        crate::wal::examine(configuration, &limits, &mut findings).await?;
    }
    findings.push(settings(configuration));
    let targets = targets(configuration).await?;
    if let Some(stall) = &mut stall {
        blame_target(stall, &targets);
    }
    findings.extend(labelled(configuration, targets));
    findings.extend(stall.as_ref().map(stalled));
    let worst = findings.iter().map(|finding| finding.grade).max().unwrap_or(Grade::Ok);
    format.answer(
        &json!({ "worst": worst, "findings": findings, "stall": stall }),
        &text(&findings),
    )?;
    Ok(match worst {
        Grade::Ok => Exit::Done,
        Grade::Warning => Exit::Warnings,
        Grade::Failure => Exit::Failures,
    })
}

/// The checks of a relay's settings and targets, for the admin API.
#[derive(Debug)]
pub(super) struct RelayChecks(pub(super) Configuration);

#[async_trait::async_trait]
impl Doctor for RelayChecks {
    async fn examine(&self, _: &Limits) -> Vec<Finding> {
        let mut findings = vec![settings(&self.0)];
        match targets(&self.0).await {
            Err(Failure::Error { error, .. }) => findings.push(not_found(&error)),
            targets => findings.extend(labelled(&self.0, targets.unwrap_or_default())),
        }
        findings
    }
}

/// The checks of the store or external table.
async fn store(
    configuration: &Configuration,
    limits: &Limits,
) -> Result<Read<Vec<Finding>>, Failure> {
    if let Some(layout) = configuration.layout()? {
        let table = Table::open(configuration, layout, false)?;
        let mut detector = stall::of_table(configuration, &table);
        return Ok(stall::read(&mut detector, table.backend.examine(limits)).await?);
    }
    let store = Store::open(configuration, false)?;
    if store.doctor().is_err() {
        store.check_schema().await?;
    }

    // Every deploy leaves some lanes without an owner for a moment, which is no fault.
    // All checks are repeated, because the stall and the counts change with the lanes.
    let deadline = Instant::now() + HANDOVER_MAX;
    let (mut findings, mut stall) = loop {
        let checks = async {
            let findings = examine(&store, limits).await;
            let may_be_handover = has_free_lanes(&findings) && has_live_process(&store).await;
            (findings, may_be_handover)
        };

        match stall::read(&mut stall::of_store(configuration, &store), checks).await? {
            Read::Done((_, true), _) if Instant::now() < deadline => sleep(RECHECK_EVERY).await,
            Read::Done((findings, _), stall) => break (findings, stall),
            Read::Blocked(stall) => return Ok(Read::Blocked(stall)),
        }
    };

    let outages = crate::outages::read(&store).await;
    findings.extend(outages.refusal.map(|refusal| {
        Finding::warning(
            "targets-differ",
            refusal,
            "this is expected only during a deploy that changes a target",
        )
    }));
    findings.extend(
        outages.brokers.into_iter().map(|(name, error)| {
            Finding::failure("consumer", format!("{name} reads nothing"), error)
        }),
    );

    if let Some(stall) = &mut stall {
        name_targets(&store, stall).await;
    }
    Ok(Read::Done(findings, stall))
}

fn has_free_lanes(findings: &[Finding]) -> bool {
    let lanes = findings.iter().find(|finding| finding.check == "lanes");
    lanes.is_some_and(|finding| finding.grade != Grade::Ok)
}

/// Whether a relay or worker could take free lanes. A spare worker is not listed among the relays.
async fn has_live_process(store: &Store) -> bool {
    let activity = store.admin().activity().await.ok();
    let relays = activity.and_then(|activity| activity.relays).unwrap_or_default();
    if !relays.is_empty() {
        return true;
    }

    // Their counts are not needed, so they stop at one.
    let subscribers = subscribers::if_readable(store, 1).await.unwrap_or_default();
    subscribers.iter().any(|subscriber| !subscriber.workers.is_empty())
}

/// Checks the targets if the store found no cause for a stall. Returns the name and error of the
/// target that explains it.
pub(super) async fn explain(
    configuration: &Configuration,
    stall: &mut Stall,
) -> Option<(String, String)> {
    if !is_unexplained(stall) {
        return None;
    }
    let targets = timeout(TARGET_TIMEOUT, targets(configuration)).await.ok()?.ok()?;
    blame_target(stall, &targets)
}

/// Whether the store found no cause. That points to the target, whose outages leave no trace in the
/// store.
fn is_unexplained(stall: &Stall) -> bool {
    matches!(stall.cause, StallCause::Unknown | StallCause::Paused)
}

/// Explains such a stall by a failed check of a target.
fn blame_target(stall: &mut Stall, targets: &[(String, Finding)]) -> Option<(String, String)> {
    let failure = targets.iter().find(|(_, finding)| finding.grade == Grade::Failure);
    let (name, failure) = failure.filter(|_| is_unexplained(stall))?;
    *stall = Stall::new(StallCause::Target, format!("target {name} is down: {}", failure.found));
    Some((name.clone(), failure.found.clone()))
}

fn not_found(error: &Error) -> Finding {
    Finding::failure("reachable", error.to_string(), error.what_next().unwrap_or("fix this error"))
}

/// Checks the relay's settings, including the lease against the publish timeout.
fn settings(configuration: &Configuration) -> Finding {
    let row_locks = configuration.row_locks();
    if let Ok(Some(relay)) = &row_locks {
        let found = format!("row locks; publish timeout {} ms", relay.publish_timeout.as_millis());
        return Finding::ok("relay-settings", found);
    }
    match row_locks.and_then(|_| configuration.relay()) {
        Ok(relay) => Finding::ok(
            "relay-settings",
            format!(
                "publish timeout {} ms, lease {} ms",
                relay.publish_timeout.as_millis(),
                relay.lease.as_millis()
            ),
        ),
        Err(error) => {
            let next = error.what_next().unwrap_or("change the setting; a relay would not start");
            Finding::failure("relay-settings", error.to_string(), next)
        }
    }
}

/// Checks the inbox's retention against the broker given with `--inbox-from`.
async fn inbox(
    configuration: &Configuration,
    arguments: &DoctorArguments,
) -> Result<Option<Finding>, Failure> {
    let Some(url) = &arguments.inbox_from else { return Ok(None) };
    let name = ConsumerName::new(arguments.consumer.as_deref().unwrap_or(NO_CONSUMER))?;
    let driver = target_drivers().driver(url)?;
    let (subscriber, address) = (subscriber(&*driver)?, driver.address(url)?);
    let store = Store::open(configuration, false)?;
    let keeps = store.inbox()?.inbox_retention().await;
    let redelivers = subscriber.redelivery_horizon(url, &name, &configuration.options()).await;
    let finding = match (keeps, redelivers) {
        (Ok(keeps), Ok(redelivers)) => judge_inbox_retention(keeps, redelivers, &address),
        (Err(error), _) | (_, Err(error)) => {
            let next = error.what_next().unwrap_or("fix this error").to_owned();
            Finding::failure("inbox-retention", error.to_string(), next)
        }
    };
    Ok(Some(finding))
}

/// Checks the target in `to`, or else every target in the file. Each finding has its target's name.
async fn targets(configuration: &Configuration) -> Result<Vec<(String, Finding)>, Failure> {
    if let Some(url) = configuration.text(&settings::TO) {
        let findings = target(configuration, url).await?.into_iter();
        return Ok(findings.map(|finding| (TARGET_DEFAULT.to_owned(), finding)).collect());
    }
    let mut findings = Vec::new();
    let refused = crate::shared_credentials::find(configuration);
    for entry in &configuration.routes().targets {
        if let Some(refusal) = refused.get(entry.name.as_str()) {
            findings.push((entry.name.clone(), refusal.finding()));
            continue;
        }

        let own = configuration.of_target(entry);
        let of_this = target(&own, own.text(&settings::TO).unwrap_or_default()).await?;
        findings.extend(of_this.into_iter().map(|finding| (entry.name.clone(), finding)));
    }
    Ok(findings)
}

/// Puts the target's name in each finding, unless `to` is the only target.
fn labelled(configuration: &Configuration, targets: Vec<(String, Finding)>) -> Vec<Finding> {
    let label = |(name, finding): (String, Finding)| match configuration.text(&settings::TO) {
        Some(_) => finding,
        None => Finding { found: format!("target `{name}`: {}", finding.found), ..finding },
    };
    targets.into_iter().map(label).collect()
}

async fn target(configuration: &Configuration, url: &str) -> Result<Vec<Finding>, Failure> {
    let driver = target_drivers().driver(url)?;
    // A message with an unknown outcome is republished after its lease expires or after a backoff.
    let relay = configuration.relay().unwrap_or_default();
    let repeated_after = relay.lease + relay.backoff.max;
    Ok(driver.examine(url, &configuration.options(), repeated_after).await?)
}

pub(super) fn text(findings: &[Finding]) -> String {
    let mut text = String::new();
    for finding in findings {
        let grade = match finding.grade {
            Grade::Ok => "ok",
            Grade::Warning => "WARNING",
            Grade::Failure => "FAILURE",
        };
        text.push_str(&format!("{grade:<8} {:<20} {}\n", finding.check, shown(&finding.found)));
        if let Some(next) = &finding.next {
            text.push_str(&format!("{:<8} {:<20} -> {}\n", "", "", shown(next)));
        }
    }
    let count = |grade| {
        let found = findings.iter().filter(|finding| finding.grade == grade).count();
        u64::try_from(found).unwrap_or(u64::MAX)
    };
    text.push_str(&format!(
        "{}, {}\n",
        counted(count(Grade::Failure), "failure"),
        counted(count(Grade::Warning), "warning")
    ));
    text
}
