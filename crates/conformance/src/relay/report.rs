//! Relay reports and readiness.

use sendoff_core::Result;
use sendoff_core::memory::{Act, On};
use sendoff_core::publisher::PublishError;
use sendoff_core::relay::RelayGate;
use sendoff_core::store::Place;

use super::harness::{Harness, Settings, kinds};
use crate::capability::volume;
use crate::outbox::OutboxSubject;
use crate::store::fixture::{message, plain};

fn cause() -> std::io::Error {
    std::io::Error::other("what is behind it")
}

pub async fn a_permanent_failure_is_quarantined_and_reported_with_its_cause_and_the_rest_goes_on<
    S: OutboxSubject,
>() -> Result<()> {
    for kind in kinds() {
        let harness = Harness::<S>::new().await?;
        let refuse = PublishError::permanent("no such place").caused_by(cause());
        harness.target.always(On::Id("1".to_owned()), Act::Refuse(refuse));
        let messages = [message("1").key("a").build()?, message("2").key("b").build()?];
        harness.send_all(&messages).await?;
        let relay = harness.run(kind, &Settings::default()).await?;
        harness.until("it is reported", || !relay.reports_of("quarantined").is_empty()).await?;
        let status = harness.fixture.find("1").await?.expect("it is kept");
        assert_eq!(status.place, Place::Quarantined, "{kind:?}: committed by then");
        harness.published(1).await?;
        let reports = relay.reports();
        assert_eq!(reports.len(), 1, "{kind:?}: {reports:?}");
        assert_eq!(reports[0].what, "quarantined: permanent", "{kind:?}");
        assert_eq!(Some(reports[0].seq), status.seq, "{kind:?}");
        assert_eq!(reports[0].id.as_deref(), Some("1"), "{kind:?}");
        assert_eq!(reports[0].error, "no such place", "{kind:?}");
        assert_eq!(reports[0].cause.as_deref(), Some("no such place"), "{kind:?}");
        assert_eq!(harness.target.ids(), ["2"], "{kind:?}");
        relay.ended().await;
    }
    Ok(())
}

pub async fn a_transient_failure_is_reported_each_time_and_never_quarantines<S: OutboxSubject>()
-> Result<()> {
    for kind in kinds() {
        let harness = Harness::<S>::new().await?;
        let refuse = PublishError::failed("busy").caused_by(cause());
        harness.target.always(On::Any, Act::Refuse(refuse));
        harness.send(&["1"]).await?;
        let relay = harness.run(kind, &Settings::default()).await?;
        harness
            .until("it was tried often", || relay.reports_of("failed").len() >= volume(7, 25))
            .await?;
        assert!(relay.readiness.is_ready(), "{kind:?}");
        assert_eq!(harness.fixture.store.admin().stats().await?.quarantined, 0, "{kind:?}");
        let reports = relay.reports();
        assert!(reports.iter().all(|one| one.what.starts_with("failed")), "{kind:?}: {reports:?}");
        let one = &reports[0];
        assert_eq!((one.id.as_deref(), one.error.as_str()), (Some("1"), "busy"), "{kind:?}");
        assert_eq!(one.cause.as_deref(), Some("what is behind it"), "{kind:?}");
        assert_eq!(Some(one.seq), harness.fixture.find("1").await?.and_then(|one| one.seq));
        harness.target.clear();
        harness.published(1).await?;
        relay.ended().await;
    }
    Ok(())
}

pub async fn a_row_that_does_not_decode_is_quarantined_without_a_call<S: OutboxSubject>()
-> Result<()> {
    for kind in kinds() {
        let harness = Harness::<S>::new().await?;
        let mut bad = plain("bad");
        bad.headers = r#"["no object"]"#.to_owned();
        harness.fixture.subject.insert(bad).await?;
        harness.send(&["2"]).await?;
        let relay = harness.run(kind, &Settings::default()).await?;
        harness.published(1).await?;
        harness.until("it is reported", || !relay.reports().is_empty()).await?;
        let reports = relay.reports();
        assert_eq!(reports.len(), 1, "{kind:?}: {reports:?}");
        assert_eq!(reports[0].what, "quarantined: undecodable", "{kind:?}");
        assert_eq!(reports[0].id, None, "{kind:?}");
        let cause = reports[0].cause.clone().unwrap_or_default();
        assert!(cause.starts_with("decoding a message"), "{kind:?}: {cause}");
        assert_eq!(harness.target.tally().begun, 1, "{kind:?}: the good one only");
        relay.ended().await;
    }
    Ok(())
}

pub async fn ready_means_that_it_receives_and_speaks_for_the_database_only<S: OutboxSubject>()
-> Result<()> {
    for kind in kinds() {
        let harness = Harness::<S>::new().await?;
        let gate = RelayGate::new();
        let held = gate.exclusive().await;
        let relay = harness.run_gated(kind, &Settings::default(), gate.clone()).await?;
        let readiness = relay.readiness.clone();
        harness.until("it receives", || readiness.is_ready()).await?;
        assert_eq!(relay.progress.tally().looks, 0, "{kind:?}: ready before its first pass");
        let down = PublishError::unreachable("no connection");
        harness.target.always(On::Any, Act::Refuse(down));
        harness.send(&["1"]).await?;
        drop(held);
        harness.until("the target was tried", || harness.target.tally().begun >= 2).await?;
        assert!(readiness.is_ready(), "{kind:?}: a target that is down leaves it ready");
        relay.ended().await;
        assert!(!readiness.is_ready(), "{kind:?}: it receives no more");
        let relay = harness.run(kind, &Settings::default()).await?;
        let readiness = relay.readiness.clone();
        harness.until("it receives", || readiness.is_ready()).await?;
        relay.killed().await;
        assert!(!readiness.is_ready(), "{kind:?}: nor does one that was dropped");
    }
    Ok(())
}
