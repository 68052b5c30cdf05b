//! Checks that the handlers' writes were applied once: invoices, scheduled reports, and imports.

use sendoff_core::Result;
use serde::{Serialize, Serializer};

use crate::demo::shop::StateReader;

/// The number of rows that a query finds.
#[derive(Debug)]
struct Figure {
    /// With underscores for its spaces, it is also the JSON key.
    name: &'static str,
    remark: &'static str,
    /// The count must be zero.
    is_violation: bool,
    query: &'static str,
}

const FIGURES: &[Figure] = &[
    Figure {
        name: "billed",
        remark: "orders with an invoice",
        is_violation: false,
        query: "SELECT DISTINCT order_id FROM invoices",
    },
    Figure {
        name: "to bill",
        remark: "orders that are still waiting for their invoice",
        is_violation: false,
        query: "SELECT id FROM sendoff_outbox WHERE source = 'shop'
                UNION SELECT id FROM sendoff_outbox_delivery WHERE subscriber = 'billing'
                EXCEPT SELECT order_id FROM invoices",
    },
    Figure {
        name: "not billed",
        remark: "orders without an invoice, and no longer waiting for one",
        is_violation: true,
        query: "SELECT id FROM orders WHERE number > (SELECT after_order FROM billing_start)
                EXCEPT SELECT order_id FROM invoices
                EXCEPT SELECT id FROM sendoff_outbox
                EXCEPT SELECT id FROM sendoff_outbox_delivery WHERE subscriber = 'billing'",
    },
    Figure {
        name: "billed twice",
        remark: "orders with more than one invoice",
        is_violation: true,
        query: "SELECT 1 FROM invoices GROUP BY order_id HAVING count(*) > 1",
    },
    Figure {
        name: "billed wrongly",
        remark: "invoices for an order that never committed",
        is_violation: true,
        query: "SELECT order_id FROM invoices EXCEPT SELECT id FROM orders",
    },
    Figure {
        name: "ticks",
        remark: "sales reports that the schedule wrote",
        is_violation: false,
        query: "SELECT DISTINCT tick FROM sales_reports",
    },
    Figure {
        name: "ticked twice",
        remark: "ticks with more than one sales report",
        is_violation: true,
        query: "SELECT 1 FROM sales_reports GROUP BY tick HAVING count(*) > 1",
    },
    Figure {
        name: "imports",
        remark: "batches that have finished and written their report",
        is_violation: false,
        query: "SELECT DISTINCT import FROM import_reports",
    },
    Figure {
        name: "imported twice",
        remark: "rows of a batch that were saved more than once",
        is_violation: true,
        query: "SELECT 1 FROM prices GROUP BY import, product HAVING count(*) > 1",
    },
    Figure {
        name: "not reported",
        remark: "finished batches whose continuation was lost",
        is_violation: true,
        query: "SELECT continuation_id FROM sendoff_barrier
                 WHERE continue_with = 'prices.imported' AND state = 'complete' AND NOT gone
                   AND (id, epoch) NOT IN (SELECT import, epoch FROM import_reports)
                EXCEPT SELECT id FROM sendoff_outbox
                EXCEPT SELECT id FROM sendoff_outbox_delivery",
    },
    Figure {
        name: "reported twice",
        remark: "finished batches that continued more than once",
        is_violation: true,
        query: "SELECT 1 FROM import_reports GROUP BY import, epoch HAVING count(*) > 1",
    },
];

/// Each figure with its count. It is empty for the data of a demo without these handlers.
#[derive(Debug)]
pub(super) struct HandlerCheck(Vec<(&'static Figure, u64)>);

impl HandlerCheck {
    pub(super) fn read(reader: &mut StateReader) -> Result<Self> {
        let counts = reader.count_rows(FIGURES.iter().map(|figure| figure.query))?;
        Ok(Self(FIGURES.iter().zip(counts.unwrap_or_default()).collect()))
    }

    pub(super) fn has_run(&self) -> bool {
        !self.0.is_empty()
    }

    pub(super) fn is_ok(&self) -> bool {
        self.0.iter().all(|(figure, count)| !figure.is_violation || *count == 0)
    }

    /// Each figure's name, count and remark.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&str, u64, &str)> {
        self.0.iter().map(|(figure, count)| (figure.name, *count, figure.remark))
    }
}

impl Serialize for HandlerCheck {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.rows().map(|(name, count, _)| (name.replace(' ', "_"), count)))
    }
}
