//! Fails if the product has something that no scenario draws, or if drawn entries never meet.

use std::collections::{BTreeMap, BTreeSet};

use crate::cover::Labels;
use crate::entries::{self, Command, Conduct, Entry, Intake, Limiting, Setting};
use crate::world::World;

/// With this many seeds, every entry must take effect.
const SEEDS_FOR_ENTRIES: u64 = 400;
/// With this many seeds, every two entries must take effect in the same run.
const SEEDS_FOR_PAIRS: u64 = 50_000;

#[derive(Default)]
pub(crate) struct Reach {
    drawn: BTreeSet<&'static str>,
    /// For each entry, the seeds in which it took effect.
    reached: BTreeMap<&'static str, BTreeSet<u64>>,
}

impl Reach {
    pub(crate) fn add(&mut self, seed: u64, world: &World) {
        self.drawn.extend(world.scenario.drawn());
        for label in &world.ledger().reached {
            self.reached.entry(label).or_default().insert(seed);
        }
    }

    /// Whether an entry takes effect can depend on timing, so those that did not are only printed.
    pub(crate) fn check_drawn(&self, mut labels: Labels) {
        for label in &labels {
            assert!(self.drawn.contains(label), "no seed drew {label}");
        }

        labels.retain(|label| !self.reached.contains_key(label));
        println!("drawn without effect: {labels:?}");
    }

    pub(crate) fn check(&self, seeds: u64) {
        if seeds < SEEDS_FOR_ENTRIES {
            return;
        }
        for label in entries::labels() {
            assert!(self.reached.contains_key(label), "no seed reached {label}");
        }

        let mut pairs = Vec::new();
        for (place, (first, own)) in self.reached.iter().enumerate() {
            for (second, others) in self.reached.iter().skip(place + 1) {
                pairs.push((own.intersection(others).count(), first, second));
            }
        }

        // The retired subscriber can be removed only once.
        let removals = [Command::Remove.label(), Command::RemoveAndExcuse.label()];
        pairs.retain(|(_, first, second)| [**first, **second] != removals);
        pairs.sort();

        let met = pairs.iter().filter(|(count, ..)| *count > 0).count();
        println!("{met} of {} pairs met; the rarest are {:?}", pairs.len(), &pairs[..3]);
        assert!(seeds < SEEDS_FOR_PAIRS || met == pairs.len(), "some entries never met");
    }
}

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    text.split_once(start).unwrap().1.split_once(end).unwrap().0
}

/// The code spans in the first column of the table with this heading.
fn first_column(page: &str, heading: &str) -> Vec<String> {
    let text = read(page);
    let rows = between(&text, heading, "\n\n").lines().skip(1);

    let cells = rows.filter_map(|row| row.split('|').nth(1));
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// The methods that are declared with `keyword`, and take `self` in any form.
fn methods<'a>(source: &'a str, keyword: &'a str) -> impl Iterator<Item = &'a str> {
    source.split(keyword).skip(1).filter_map(|rest| {
        let (name, parameters) = rest.split_once('(')?;
        parameters.split([',', ')']).next()?.ends_with("self").then_some(name)
    })
}

fn assert_drawn<E: Entry>(names: impl IntoIterator<Item: AsRef<str>>) {
    let names = Vec::from_iter(names);
    assert!(!names.is_empty(), "the list has moved");

    for name in names.iter().map(AsRef::as_ref) {
        let lists = [E::PUBLIC_NAMES, Intake::PUBLIC_NAMES, Limiting::PUBLIC_NAMES];
        assert!(
            lists.iter().any(|list| list.contains(&name)),
            "no scenario draws `{name}`; add it to entries.rs"
        );
    }
}

#[test]
fn every_option_of_a_subscriber_is_drawn() {
    assert_drawn::<Setting>(first_column(
        "docs/reference/worker-options.md",
        "| TypeScript | Python |",
    ));
    assert_drawn::<Setting>(methods(&read("crates/core/src/worker/subscriber.rs"), "pub fn "));

    let source = read("crates/core/src/worker/handlers/handler.rs");
    let declared = methods(between(&source, "pub trait Handler", "\n}"), "    fn ");

    // Write turns are no option, and follow the wall clock. `sqlite_writes` in the stores' tests covers them.
    assert_drawn::<Setting>(declared.filter(|name| *name != "takes_write_turns"));
}

#[test]
fn every_result_of_a_handler_is_drawn() {
    assert_drawn::<Conduct>(first_column("docs/contributing/worker-protocol.md", "| `outcome` |"));

    let source = read("crates/core/src/worker/handlers/handler.rs");
    let lines = between(&source, "pub enum Outcome {", "\n}").lines().map(str::trim);
    let variants = lines.filter(|line| line.starts_with(char::is_uppercase));
    assert_drawn::<Conduct>(variants.filter_map(|line| line.split(['(', ',', ' ']).next()));
}

#[test]
fn every_command_that_writes_is_drawn() {
    let routes = first_column("docs/reference/admin-api.md", "| Route | JSON body |");
    assert_drawn::<Command>(routes.iter().map(|route| route.trim_start_matches("POST /v1/")));
}
