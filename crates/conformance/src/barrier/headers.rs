//! The headers that a plan adds to its continuation.

use sendoff_core::barrier::{Change, OnDeadline, Outcome, PlanBuilder, RefusalCode};
use sendoff_core::{Headers, Message, Result};

use super::fixture::{Fixture, HOUR, MINUTE, name, only, plan, refused};
use super::subject::Subject;

const TENANT: &str = "Süd \"1\" \\ ☃";

fn with_tenant(plan: PlanBuilder) -> PlanBuilder {
    plan.header("tenant", TENANT)
}

/// Asserts that the continuation of `b` has Sendoff's headers, the tenant, and no other.
fn assert_headers(continuation: &Message, epoch: &str, reason: &str) {
    let expected = Headers::from_iter([
        ("content-type", "application/json"),
        ("sendoff-barrier", "b"),
        ("sendoff-barrier-epoch", epoch),
        ("sendoff-barrier-reason", reason),
        ("tenant", TENANT),
    ]);
    assert_eq!(continuation.headers(), &expected);
}

/// The continuation of each epoch has the headers, whatever ends it.
pub async fn every_continuation_has_the_plans_headers<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let with_deadline = plan("b", ["a"]).deadline(HOUR).on_deadline(OnDeadline::Continue);
    fixture.create(with_tenant(with_deadline)).await?;

    fixture.subject.age(HOUR + MINUTE).await?;
    assert_headers(&only(fixture.deliver().await?), "1", "deadline");

    fixture.change("b", Change::Reopen(Vec::new())).await?;
    fixture.ack("b", "a", Outcome::ok()).await?;
    assert_headers(&only(fixture.deliver().await?), "2", "all");
    Ok(())
}

/// A barrier without members sends its continuation as it is created.
pub async fn an_empty_barriers_continuation_has_its_headers<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    assert!(fixture.create(with_tenant(plan("b", [""; 0]))).await?.complete);
    assert_headers(&only(fixture.deliver().await?), "1", "all");
    Ok(())
}

/// Sendoff's own headers win, in any case of their names.
pub async fn a_plan_cannot_replace_sendoffs_headers<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let own =
        ["Content-Type", "sendoff-barrier", "SENDOFF-barrier-epoch", "sendoff-barrier-reason"];
    let headers = Headers::from_iter(own.map(|header| (header, "7")));
    fixture.create(with_tenant(plan("b", ["a"]).headers(headers))).await?;
    assert!(!fixture.create(with_tenant(plan("b", ["a"]))).await?.differs);

    fixture.ok("b", "a").await?;
    assert_headers(&only(fixture.deliver().await?), "1", "all");

    for reserved in ["sendoff-batch", "Sendoff-Batch", "sendoff-record"] {
        assert_eq!(refused(plan("c", ["a"]).header(reserved, "b").build()), RefusalCode::Invalid);
    }
    Ok(())
}

/// A repeated creation with other headers differs, and changes nothing.
pub async fn the_first_creations_headers_stay<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(with_tenant(plan("b", ["a"]))).await?;
    assert!(!fixture.create(with_tenant(plan("b", ["a"])).strict()).await?.differs);

    for other in [plan("b", ["a"]), plan("b", ["a"]).header("tenant", "other")] {
        assert!(fixture.create(other.clone()).await?.differs);
        assert_eq!(refused(fixture.try_create(other.strict()).await?), RefusalCode::Conflict);
    }

    fixture.ok("b", "a").await?;
    assert_headers(&only(fixture.deliver().await?), "1", "all");
    Ok(())
}

/// A parent and its children each have their own headers.
pub async fn nested_barriers_share_no_headers<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(with_tenant(plan("b", ["child"]))).await?;
    let child = plan("child", ["a"]).member_of("b", name("child")).header("region", "north");
    fixture.create(child).await?;
    fixture.ok("child", "a").await?;

    let delivered = fixture.deliver().await?;
    let (of_parent, of_child) = delivered.into_iter().partition(|one| one.key() == Some("b"));
    assert_headers(&only(of_parent), "1", "all");
    let of_child = only(of_child);
    assert_eq!(of_child.headers().get("region"), Some("north"));
    assert_eq!(of_child.headers().get("tenant"), None);
    Ok(())
}

/// Sendoff's own headers do not count against the limit.
pub async fn a_plans_headers_have_at_most_65536_bytes<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    // Each quote takes two bytes as it is stored.
    let longest = "\"".repeat(65_535);
    let too_large = plan("b", ["a"]).header("ab", &longest).build();
    assert_eq!(refused(too_large), RefusalCode::TooLarge);

    fixture.create(plan("b", ["a"]).header("a", &longest)).await?;
    fixture.ok("b", "a").await?;
    assert!(only(fixture.deliver().await?).headers().get("a") == Some(&longest));
    Ok(())
}
