//! The findings of the diagnostic checks.

use maud::{Markup, html};
use sendoff_core::store::Grade;

use crate::admin::Result;
use crate::console::context::Context;
use crate::console::widgets::{badge, banner, empty, name, prose, table, time, tone};
use crate::operations::display::counted;

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let (at, findings) = context.service.findings().await?;
    let count = |grade, noun| {
        counted(findings.iter().filter(|one| one.grade == grade).count() as u64, noun)
    };
    let worst = findings.first().map_or(Grade::Ok, |finding| finding.grade);
    let summary = match worst {
        Grade::Ok => "All checks passed".to_owned(),
        _ => format!("{}, {}", count(Grade::Failure, "failure"), count(Grade::Warning, "warning")),
    };
    let rows = findings.iter().map(|finding| {
        let result = match finding.grade {
            Grade::Ok => "Passed",
            Grade::Warning => "Warning",
            Grade::Failure => "Failure",
        };
        let found = html! {
            div { (prose(&finding.found)) }
            @if let Some(next) = &finding.next { small { "Next: " (prose(next)) } }
        };
        [name(finding.check), badge(tone(finding.grade), result), found]
    });
    let again = html! { a.button href=(context.url("/doctor", &[])) { "Refresh" } };
    Ok(html! {
        (banner(tone(worst), &summary, &html! { "Checked " (time(at)) "." }, &again))
        section.card { (table(["Check", "Result", "Finding"], rows, empty("This store has no checks", ""))) }
    })
}
