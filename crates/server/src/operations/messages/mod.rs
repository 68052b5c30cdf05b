//! Lists, counts, explains and changes messages.

mod change;
mod history;
mod list;
mod lookup;
mod message;
mod query;
mod report;
mod select;

pub use change::{WAIT, apply, log_deleted};
pub use history::Outcome;
pub use list::{Cursor, Messages, count, list, list_unpublished};
pub use lookup::{BODY_BYTES_MAX, Conditions, Found, find, is_superseded, why_unknown};
pub use message::{Attempt, Message};
pub use query::{ENDED, MessageQuery, PUBLISHED, RUNNING, SCAN_MAX};
pub use report::{Affected, Changed, effect, explain, past_tense};
pub use select::{Selected, Selection, applies_to, can_change, select};
