//! Each stage and table on its own.

mod breaker;
mod rig;
mod stages;
mod strict_order;
mod watermark;
mod window;

use std::time::Duration;

use super::order::Window;
use crate::store::Outcome;

fn retry(window: &mut Window, seq: i64, holds: bool) {
    let outcome =
        Outcome::Retry { after: Duration::ZERO, error: String::new(), attempts: 1, holds };
    window.decide(seq, outcome.into());
}
