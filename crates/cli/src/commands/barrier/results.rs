//! `sendoff barrier results`: streams members and their outcomes, one page in memory at a time.

use std::io::{self, BufWriter, Write};

use sendoff_core::barrier::{BarrierId, MemberName, Page, Refusal, RefusalCode, Which};
use sendoff_server::operations::results::{self, ResultsPage};

use super::{member, open, require_found, text};
use crate::arguments::ResultsArguments;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit, Failure};
use crate::output::{Format, as_json, counted};
use crate::store::Store;

const OPERATION: &str = "reading the barrier's results";
/// How many members are read at a time.
const PAGE: u64 = 1_000;

/// Prints the requested members. With `--json` they are streamed as a single object.
pub(super) async fn run(
    configuration: &Configuration,
    id: BarrierId,
    arguments: &ResultsArguments,
    format: Format,
) -> CommandResult {
    let which = match (arguments.failures, arguments.missing, arguments.pending) {
        (true, _, _) => Which::Failed,
        (_, true, _) => Which::Missing,
        (_, _, true) => Which::Pending,
        _ => Which::Resolved,
    };
    let after = arguments.after.as_deref().map(member).transpose()?;
    let only = arguments.member.as_deref().map(member).transpose()?;
    let mut page = Page { id, which, after, limit: 0, only };
    let store = open(configuration).await?;
    let mut left = arguments.limit.unwrap_or(u64::MAX);
    let mut outcomes = next(&store, &mut page, left).await?;
    if let (Some(name), true) = (&page.only, outcomes.members.is_empty()) {
        let detail = format!("the barrier {} has no member {name:?}", page.id);
        return Err(Failure::refused(OPERATION, Refusal::new(RefusalCode::UnknownMember, detail)));
    }
    let mut to = Writer::begin(format, &page.id)?;
    loop {
        let count = u64::try_from(outcomes.members.len()).unwrap_or(u64::MAX);
        left = left.saturating_sub(count);
        to.members(&outcomes)?;
        match outcomes.next_after {
            Some(after) if left > 0 => page.after = Some(after),
            next_after => {
                to.end(next_after.as_ref())?;
                return Ok(Exit::Done);
            }
        }
        outcomes = next(&store, &mut page, left).await?;
    }
}

async fn next(store: &Store, page: &mut Page, left: u64) -> Result<ResultsPage, Failure> {
    page.limit = u32::try_from(left.min(PAGE)).unwrap_or(u32::MAX);
    require_found(store, OPERATION, &page.id, results::read(&*store.barriers()?, page).await)
}

struct Writer {
    format: Format,
    to: BufWriter<io::Stdout>,
    written: u64,
}

impl Writer {
    fn begin(format: Format, id: &BarrierId) -> Result<Self, Failure> {
        let mut to = BufWriter::with_capacity(1 << 16, io::stdout());
        if format == Format::Json {
            let id = as_json(&id.id())?;
            write!(to, "{{\"id\":{id},\"members\":[")?;
        }
        Ok(Self { format, to, written: 0 })
    }

    fn members(&mut self, outcomes: &ResultsPage) -> Result<(), Failure> {
        for member in &outcomes.members {
            if self.format == Format::Text {
                writeln!(self.to, "{}", text::member(member))?;
            } else {
                if self.written > 0 {
                    self.to.write_all(b",")?;
                }
                self.to.write_all(as_json(member)?.as_bytes())?;
            }
            self.written += 1;
        }
        Ok(())
    }

    fn end(mut self, next_after: Option<&MemberName>) -> Result<(), Failure> {
        match (self.format, next_after) {
            (Format::Json, _) => {
                let after = as_json(&next_after)?;
                writeln!(self.to, "],\"next_after\":{after}}}")?;
            }
            (Format::Text, Some(after)) => {
                writeln!(
                    self.to,
                    "{}; there may be more after {after:?}",
                    counted(self.written, "member")
                )?;
            }
            (Format::Text, None) => writeln!(self.to, "{}", counted(self.written, "member"))?,
        }
        self.to.flush()?;
        Ok(())
    }
}
