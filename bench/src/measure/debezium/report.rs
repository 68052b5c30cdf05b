//! Collects the figures of every turn, and compares them with the targets.
//!
//! A shared machine's speed drifts, so a ratio is the median of the ratios within each round.

use std::collections::BTreeMap;

use serde_json::{Map, json};

use super::pipeline::{Figures, Kind};
use crate::capacity;
use crate::measure::{Answer, log_progress};
use crate::statistics::{median, range, ratio, tenth, with_range};
use crate::table::{Table, thousands};

/// The work, Sendoff's kind, the figure, and any target for its ratio to Debezium's: a minimum for a
/// rate, and otherwise a maximum.
const RATIOS: [(&str, Kind, &str, Option<f64>); 6] = [
    ("drain", Kind::Wal, "per_s", Some(1.3)),
    ("live", Kind::Wal, "per_s", None),
    ("live", Kind::SendJson, "per_s", None),
    ("live", Kind::Emit, "per_s", None),
    ("latency", Kind::Wal, "p50_ms", Some(1.0)),
    ("latency", Kind::Wal, "p99_ms", Some(1.0)),
];
const MEMORY_RATIO_MAX: f64 = 0.2;

/// The work of the latency rounds in which the machine was overloaded. No target reads it.
pub(super) const INVALID_LATENCY: &str = "invalid_latency";

#[derive(Debug, Default)]
pub(super) struct Report(BTreeMap<(&'static str, Kind), Vec<Figures>>);

impl Report {
    pub(super) fn add(&mut self, work: &'static str, kind: Kind, mut figures: Figures) {
        for value in figures.values_mut() {
            *value = ratio(*value, 1.0);
        }
        log_progress(&format!("{work}, {}: {figures:?}", kind.name()));
        self.0.entry((work, kind)).or_default().push(figures);
    }

    fn values(&self, work: &'static str, kind: Kind, figure: &str) -> Vec<f64> {
        let turns = self.0.get(&(work, kind)).into_iter().flatten();
        turns.filter_map(|turn| turn.get(figure).copied()).collect()
    }

    fn peak_mib(&self, is_debezium: bool) -> Option<f64> {
        let side = self.0.iter().filter(|((_, kind), _)| (*kind == Kind::Debezium) == is_debezium);
        let peaks = side.flat_map(|(_, turns)| turns).filter_map(|turn| turn.get("peak_mib"));
        peaks.copied().reduce(f64::max)
    }

    pub(super) fn answer(&self, rounds: usize) -> Answer {
        let mut json = Map::from_iter([("rounds".to_owned(), json!(rounds))]);
        let mut costs = Table::new(&[
            "work",
            "messages/s",
            "slowest - fastest",
            "CPU us each: PostgreSQL",
            "relay or Connect",
            "Kafka",
        ]);
        for (&(work, kind), turns) in &self.0 {
            let (name, rates) =
                (format!("{work}_{}", kind.name()), self.values(work, kind, "per_s"));
            let range = range(rates.iter().copied()).map(thousands).join(" - ");
            let mut row = vec![name.clone(), thousands(median(rates.clone())), range];
            let cpu = |figure| tenth(median(self.values(work, kind, figure))).to_string();
            row.extend(["postgres_us", "relay_us", "kafka_us"].map(cpu));
            costs.row(row);
            json.insert(name, json!(turns));
        }
        let figures = RATIOS.map(|(work, kind, figure, bound)| {
            let sides = [kind, Kind::Debezium].map(|kind| self.values(work, kind, figure));
            (format!("{work}_{}_{figure}", kind.name()), sides, bound)
        });
        let peaks = [false, true].map(|is_debezium| Vec::from_iter(self.peak_mib(is_debezium)));
        let memory = ("peak_mib".to_owned(), peaks, Some(MEMORY_RATIO_MAX));
        let mut targets = Table::new(&["figure", "Sendoff", "Debezium", "ratio", "target", "met"]);
        for (name, [ours, theirs], bound) in figures.into_iter().chain([memory]) {
            let ratios = Vec::from_iter(ours.iter().zip(&theirs).map(|(a, b)| ratio(*a, *b)));
            // Left out by `--only`, or without a valid round.
            if ratios.is_empty() {
                continue;
            }

            let times = median(ratios.clone());
            let is_rate = name.ends_with("per_s");
            let is_met = bound.map(|bound| if is_rate { times >= bound } else { times <= bound });
            let direction = if is_rate { "least" } else { "most" };
            let shown = |value| if is_rate { thousands(value) } else { tenth(value).to_string() };
            targets.row(vec![
                name.clone(),
                with_range(&ours, shown),
                with_range(&theirs, shown),
                with_range(&ratios, |times| format!("{times:.2}")),
                bound.map(|bound| format!("at {direction} {bound}")).unwrap_or_default(),
                is_met.map_or("", |is_met| if is_met { "yes" } else { "no" }).to_owned(),
            ]);
            json.insert(
                name,
                json!({ "sendoff": median(ours), "debezium": median(theirs), "ratio": times, "met": is_met }),
            );
        }

        let invalid = self.values(INVALID_LATENCY, Kind::Wal, "per_s").len();
        let text = format!(
            "PostgreSQL to Kafka, one event per transaction; medians of {rounds} rounds\n\n{targets}\n{costs}\n\
             drain_alone is the server decoding without a client. live_alone is the clients without an event.\n\
             Invalid rounds of latency: {invalid}. {}\n",
            capacity::method(),
        );
        Answer { text, json }
    }
}
