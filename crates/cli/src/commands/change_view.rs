//! Shows what an action on messages would change, or has changed.

use sendoff_core::store::{ActionOutcome, MessageAction};
use sendoff_server::operations::display::{handler_of, own_name};
use sendoff_server::operations::messages::{self, Affected, Changed};

use crate::columns;
use crate::confirm::{SHOWN_MAX, ask};
use crate::exit::Failure;
use crate::output::{cell, grouped};

pub(super) fn confirm(action: MessageAction, preview: &Changed) -> Result<(), Failure> {
    ask(&(text(action, preview, true) + messages::effect(action)))
}

/// The messages that would change or did not, and the summary.
pub(super) fn text(action: MessageAction, result: &Changed, dry_run: bool) -> String {
    let row = |message: &Affected| {
        let note = message.outcome.map(|outcome| messages::explain(outcome, message.state));
        vec![
            message.seq.to_string(),
            message.id.clone(),
            own_name(&message.source).to_owned(),
            cell(handler_of(&message.source).as_deref()),
            message.state.to_string(),
            own_name(&message.topic).to_owned(),
            cell(message.key.as_deref().map(own_name)),
            cell(note.or(message.last_error.as_deref())),
        ]
    };
    let listed = result.messages.iter().filter(|one| one.outcome != Some(ActionOutcome::Done));
    let rows: Vec<_> = listed.take(SHOWN_MAX).map(row).collect();
    let mut text = String::new();
    if !rows.is_empty() {
        text = columns::messages(
            &["seq", "id", "source", "subscriber", "state", "topic", "key", "note"],
            &rows,
        );
    }
    if dry_run && result.matched > SHOWN_MAX as u64 {
        text.push_str(&format!("and {} more\n", grouped(result.matched - SHOWN_MAX as u64)));
    }
    text + &result.summary(action, dry_run) + "\n"
}
