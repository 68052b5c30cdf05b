//! A line that the application answers with a line of the same type.

use std::fmt;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::output::Output;
use super::protocol::Outgoing;

/// Callers share an answer for this long, since an answer may cost the application a call to another service.
const FRESH_FOR: Duration = Duration::from_secs(2);
/// When an unanswered question may be asked again.
const REPEAT_AFTER: Duration = Duration::from_secs(30);

#[derive(Default)]
enum State {
    #[default]
    New,
    Asked(Instant),
    Answered(Instant, Option<String>),
}

#[derive(Default)]
pub(super) struct Question(watch::Sender<State>);

impl fmt::Debug for Question {
    /// An answer may hold a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Question")
    }
}

impl Question {
    /// Returns `None` if the application does not know the answer, or takes longer than `limit`.
    pub(super) async fn ask(
        &self,
        output: &Output,
        line: &Outgoing<'_>,
        limit: Duration,
    ) -> Option<String> {
        self.0.send_modify(|state| match state {
            State::Asked(at) if at.elapsed() < REPEAT_AFTER => {}
            State::Answered(at, _) if at.elapsed() < FRESH_FOR => {}
            _ => {
                output.offer(line);
                *state = State::Asked(Instant::now());
            }
        });
        let mut state = self.0.subscribe();
        let answered = state.wait_for(|state| matches!(state, State::Answered(..)));
        match &*timeout(limit, answered).await.ok()?.ok()? {
            State::Answered(_, answer) => answer.clone(),
            State::New | State::Asked(_) => None,
        }
    }

    pub(super) fn answer(&self, answer: Option<String>) {
        self.0.send_replace(State::Answered(Instant::now(), answer));
    }
}
