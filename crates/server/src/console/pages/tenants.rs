//! Each tenant's script calls and failures.

use std::cmp::Reverse;

use maud::{Markup, html};
use sendoff_script::host::TenantStats;

use crate::admin::Result;
use crate::admin::paging::Paging;
use crate::console::context::Context;
use crate::console::widgets::{badge, empty, facts, name, pager, table, time};
use crate::operations::display::grouped;

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let mut all = context.service.config.tenants.as_ref().map_or_else(Vec::new, |stats| stats());
    all.sort_by_key(|tenant| Reverse(tenant.failures));
    let (tenants, next) = context.filters::<Paging>()?.of(all)?;
    Ok(html! {
        p.muted { "Script calls since this host started. Tenants with the most failures come first." }
        div.stack #tenants data-live {
            @for one in &tenants { (tenant(context, one)) }
            @if tenants.is_empty() {
                section.card { (empty("No tenants", "They appear in the console of `sendoff host`.")) }
            }
            (pager(context, "after", next.map(|next| next.to_string())))
        }
    })
}

fn tenant(context: &Context, tenant: &TenantStats) -> Markup {
    let rows = tenant.recent_failures.iter().map(|failure| {
        [
            html! { (name(&failure.script)) small { (failure.message) } },
            html! { @if let Some(line) = failure.line { (line) } @else { "–" } },
            badge("bad", failure.code),
            html! { (grouped(failure.count)) },
            time(failure.at),
        ]
    });
    let limits = html! {
        @if tenant.limits.is_empty() { "0" }
        @for (limit, count) in &tenant.limits { (badge("warn", &format!("{limit} × {}", grouped(*count)))) " " }
    };
    html! {
        section.card.totals {
            header {
                h2 { (name(&tenant.tenant)) }
                // The demo's host has a store of its own.
                @if context.service.config.demo.is_none() {
                    div.actions { a.button href=(context.url("/barriers", &[("tenant", &tenant.tenant)])) { "Barriers" } }
                }
            }
            (facts([
                ("Calls", Some(html! { (grouped(tenant.calls)) })),
                ("Failures", Some(html! { (grouped(tenant.failures)) })),
                ("Limits reached", Some(limits)),
            ]))
            (table(["Script", "Line", "Error", "Count", "Last seen"], rows, html! {}))
        }
    }
}
