//! A row of three charts, which `charts.js` draws.

use maud::{Markup, html};
use serde_json::Value;

use crate::admin::history::{RANGES, Range};
use crate::admin::{Failure, Result};
use crate::console::context::{Context, with};

/// Its id, title, current value and unit.
pub(super) type Chart = (&'static str, &'static str, Option<String>, &'static str);

pub(super) fn range(name: &str) -> Result<&'static Range> {
    RANGES
        .iter()
        .find(|one| one.name == name)
        .ok_or_else(|| Failure::invalid("range must be 10m, 1h or 24h"))
}

/// Each point has its time, and then a value for each chart.
pub(super) fn row(context: &Context, shown: &Range, points: &Value, charts: [Chart; 3]) -> Markup {
    html! {
        div #history data-live hidden { (points) }
        nav.tabs.ranges aria-label="Period of the charts" {
            @for range in &RANGES {
                a href=(with(&context.here_without(&["range"]), "range", range.name))
                    aria-current=[(range == shown).then_some("true")] { (range.label) }
            }
        }
        div.charts {
            @for (id, title, value, unit) in charts {
                section.card {
                    h2 { (title) }
                    p.value id=(id) data-live { (value.as_deref().unwrap_or("–")) " " small { (unit) } }
                    div.chart data-chart=(id) role="img" aria-label={ (title) " over time" } {}
                }
            }
        }
    }
}
