//! Probes: lost acknowledgements are found by a query.

use std::io::Write;

use sendoff_core::Result;
use sendoff_core::barrier::{Change, OnDeadline, Outcome, Probe, Reason, RefusalCode, Which};

use super::fixture::{Fixture, HOUR, MINUTE, continuation, id, only, plan, refused, taken};
use super::subject::Subject;
use crate::capability::{Capability, has};

const LOST: [(&str, bool); 4] = [("a", true), ("b", false), ("c", true), ("nobody", true)];

/// A probe query that finds `acks`. For a store without SQL, checks that it refuses SQL probes and
/// returns `None`.
pub(super) async fn query_for<S: Subject>(
    fixture: &Fixture<S>,
    acks: &[(&str, bool)],
) -> Result<Option<String>> {
    let query = fixture.subject.lost(acks).await?;
    if query.is_none() {
        let asked = plan("sql", ["a"]).probe(Probe::Sql("SELECT 1".to_owned()));
        let code = match fixture.try_create(asked).await? {
            Ok(_) => refused(fixture.store.reconcile_barrier(&id("sql")).await?),
            Err(refusal) => refusal.code(),
        };
        assert_eq!(code, RefusalCode::Invalid);
        if has(Capability::SqlProbes) {
            // Subjects written for 0.1.0 declare nothing and must keep passing. Unlike
            // `eprintln!`, a direct write is not captured by `cargo test`.
            let warning = "only the refusal of SQL probes was tested: add `without: [SqlProbes]`";
            let _ = writeln!(std::io::stderr(), "warning: {warning}");
        }
    }
    Ok(query)
}

/// Creates barrier `b` with four members, and a probe that finds three of them.
async fn probed<S: Subject>(deadline: bool) -> Result<Option<Fixture<S>>> {
    let fixture = Fixture::<S>::new().await?;
    let Some(query) = query_for(&fixture, &LOST).await? else { return Ok(None) };
    let mut asked = plan("b", ["a", "b", "c", "d"]).probe(Probe::Sql(query));
    if deadline {
        asked = asked.deadline(HOUR).on_deadline(OnDeadline::Continue);
    }
    fixture.create(asked).await?;
    fixture.ack("b", "c", Outcome::failed()).await?;
    Ok(Some(fixture))
}

/// An on-demand probe acknowledges the pending members it finds. Resolved ones are unchanged.
pub async fn a_probe_finds_lost_acknowledgements<S: Subject>() -> Result<()> {
    let Some(fixture) = probed::<S>(false).await? else { return Ok(()) };
    let found = taken(fixture.store.reconcile_barrier(&id("b")).await?);
    assert_eq!((found.resolved(), found.complete), (2, false));
    let members = fixture.members("b", Which::Resolved).await?;
    let outcomes: Vec<_> = members
        .iter()
        .map(|one| {
            let ok = one.outcome.as_ref().is_some_and(Outcome::is_ok);
            (one.member.to_string(), ok, one.channel.as_str())
        })
        .collect();
    let expected = [("a", true, "probe"), ("b", false, "probe"), ("c", false, "")];
    assert_eq!(outcomes, expected.map(|(name, ok, by)| (name.to_owned(), ok, by)));
    let again = taken(fixture.store.reconcile_barrier(&id("b")).await?);
    assert_eq!(again.resolved(), 0);
    assert!(fixture.ok("b", "d").await?.complete);
    only(fixture.deliver().await?);
    Ok(())
}

/// A probe that finds the last member completes the barrier.
pub async fn a_probe_can_complete_a_barrier<S: Subject>() -> Result<()> {
    let Some(fixture) = probed::<S>(false).await? else { return Ok(()) };
    fixture.ok("b", "d").await?;
    assert!(taken(fixture.store.reconcile_barrier(&id("b")).await?).complete);
    assert_eq!(continuation(&only(fixture.deliver().await?)).reason, Some(Reason::All));
    Ok(())
}

/// The probe runs before a deadline closes the barrier.
pub async fn a_deadline_asks_the_probe_first<S: Subject>() -> Result<()> {
    let Some(fixture) = probed::<S>(true).await? else { return Ok(()) };
    fixture.subject.age(HOUR + MINUTE).await?;
    assert_eq!(continuation(&only(fixture.deliver().await?)).reason, Some(Reason::Deadline));
    assert_eq!(fixture.names("b", Which::Missing).await?, ["d"]);
    assert_eq!(fixture.counts("b").await?, [4, 3, 0, 2, 1]);
    Ok(())
}

/// If the probe at the deadline finds every pending member, the barrier completes normally.
pub async fn a_probe_that_finds_everything_spares_the_deadline<S: Subject>() -> Result<()> {
    let Some(fixture) = probed::<S>(true).await? else { return Ok(()) };
    fixture.change("b", Change::Exclude(super::fixture::name("d"))).await?;
    fixture.subject.age(HOUR + MINUTE).await?;
    assert_eq!(continuation(&only(fixture.deliver().await?)).reason, Some(Reason::All));
    Ok(())
}

/// A probe that fails or tries to write does not block the deadline, and writes nothing.
pub async fn a_broken_probe_does_not_keep_the_deadline<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let Some(query) = query_for(&fixture, &[("a", true)]).await? else { return Ok(()) };
    let broken = ["nonsense", "SELECT no_such_column FROM no_such_table"];
    let writing = [
        "DELETE FROM lost",
        "DELETE FROM lost RETURNING member",
        "UPDATE lost SET member = 'x' RETURNING member",
        "DROP TABLE lost",
    ];
    let queries: Vec<&str> = broken.into_iter().chain(writing).collect();
    for (n, query) in queries.iter().enumerate() {
        let asked = plan(&format!("b{n}"), ["a"]).probe(Probe::Sql((*query).to_owned()));
        fixture.create(asked.deadline(HOUR).on_deadline(OnDeadline::Continue)).await?;
        let answer = fixture.store.reconcile_barrier(&id(&format!("b{n}"))).await;
        assert!(answer.is_err() || answer.is_ok_and(|answer| answer.is_err()), "{query}");
    }
    fixture.subject.age(HOUR + MINUTE).await?;
    let delivered = fixture.deliver().await?;
    assert_eq!(delivered.len(), queries.len());
    for message in &delivered {
        assert_eq!(continuation(message).reason, Some(Reason::Deadline));
    }
    fixture.create(plan("b", ["a"]).probe(Probe::Sql(query))).await?;
    let found = taken(fixture.store.reconcile_barrier(&id("b")).await?);
    assert!(found.complete, "the table is as it was");
    Ok(())
}

/// An on-demand key probe pages through a prefix and acknowledges the pending members it finds.
pub async fn keys_under_a_prefix_are_acknowledged<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let keys = Probe::Keys("keys:a nobody b! c e".to_owned());
    fixture.create(plan("b", ["a", "b", "c", "d", "e"]).probe(keys)).await?;
    fixture.ack("b", "c", Outcome::failed()).await?;
    let found = taken(fixture.store.reconcile_barrier(&id("b")).await?);
    assert_eq!((found.resolved(), found.complete), (3, false));
    assert_eq!(fixture.counts("b").await?, [5, 4, 1, 2, 0]);
    let by: Vec<(String, bool, String)> = fixture
        .members("b", Which::Resolved)
        .await?
        .into_iter()
        .map(|one| (one.member.to_string(), one.outcome.is_some_and(|o| o.is_ok()), one.channel))
        .collect();
    for (name, ok) in [("a", true), ("b", false), ("e", true)] {
        assert!(by.contains(&(name.to_owned(), ok, "probe".to_owned())), "{name}: {by:?}");
    }
    assert!(by.iter().any(|(name, ok, channel)| name == "c" && !ok && channel != "probe"));
    let Some(why) = fixture.store.barrier_why(&id("b")).await? else { panic!("it is there") };
    assert!(why.evidence.is_empty(), "a key of nobody is no near miss: {:?}", why.evidence);
    assert_eq!(taken(fixture.store.reconcile_barrier(&id("b")).await?).resolved(), 0);
    assert!(fixture.ok("b", "d").await?.complete);
    only(fixture.deliver().await?);
    Ok(())
}

/// Keys are listed before a deadline closes the barrier. It closes even if listing fails.
pub async fn a_deadline_lists_the_keys_first<S: Subject>() -> Result<()> {
    for (of, prefix, missing) in [
        ("whole", "keys:a b", &[][..]),
        ("part", "keys:b! x", &["a"]),
        ("breaks", "broken:a", &["b"]),
        ("strange", "strange:a b", &["a", "b"]),
    ] {
        let fixture = Fixture::<S>::new().await?;
        let asked = plan(of, ["a", "b"]).probe(Probe::Keys(prefix.to_owned()));
        fixture.create(asked.deadline(HOUR).on_deadline(OnDeadline::Continue)).await?;
        fixture.subject.age(HOUR + MINUTE).await?;
        let reason = if missing.is_empty() { Reason::All } else { Reason::Deadline };
        assert_eq!(continuation(&only(fixture.deliver().await?)).reason, Some(reason), "{of}");
        assert_eq!(fixture.names(of, Which::Missing).await?, missing, "{of}");
    }
    Ok(())
}

/// Reconciling fails if the barrier has no probe or the key source rejects the prefix.
pub async fn an_impossible_probe_is_reported<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::with(&["a"]).await?;
    fixture.create(plan("keys", ["a"]).probe(Probe::Keys("Acks/b/".to_owned()))).await?;
    assert!(fixture.store.reconcile_barrier(&id("keys")).await.is_err());
    for (of, code) in [("none", RefusalCode::NotFound), ("b", RefusalCode::Invalid)] {
        assert_eq!(refused(fixture.store.reconcile_barrier(&id(of)).await?), code, "{of}");
    }
    if !has(Capability::SqlProbes) {
        assert_eq!(query_for(&fixture, &LOST).await?, None, "SqlProbes is declared missing");
    }
    Ok(())
}
