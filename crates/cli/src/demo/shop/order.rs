//! An order and its message.

use sendoff_core::{Error, Message, Outbox, Result};
use serde::{Deserialize, Serialize};

use super::TOPIC;

/// The request for an order. Omitted fields get random values.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewOrder {
    /// The message key, so that each customer's orders stay in order.
    pub(crate) customer: Option<String>,
    pub(crate) item: Option<String>,
    pub(crate) quantity: Option<u32>,
    /// Roll the transaction back after the order and its message were written.
    #[serde(default)]
    pub(crate) reject: bool,
}

/// The customers to choose from if the request names none.
const CUSTOMERS: [&str; 12] = [
    "ada",
    "alan",
    "barbara",
    "dennis",
    "donald",
    "edsger",
    "frances",
    "grace",
    "katherine",
    "ken",
    "leslie",
    "radia",
];
const ITEMS: [&str; 6] = ["tea", "coffee", "bread", "butter", "plums", "pears"];
const TEXT_BYTES_MAX: usize = 200;
const QUANTITY_MAX: u32 = 1_000;

impl NewOrder {
    /// A generated order. One in ten is rolled back on purpose.
    pub(crate) fn generated() -> Self {
        Self { reject: fastrand::u8(..10) == 0, ..Self::default() }
    }

    /// Validates the request and fills in omitted fields.
    ///
    /// # Errors
    /// If a text is empty, too long or has control characters, or the quantity is out of range.
    pub(super) fn complete(self) -> Result<Self> {
        let text = |name: &str, text: Option<String>, choices: &[&str]| match text {
            None => Ok(choices[fastrand::usize(..choices.len())].to_owned()),
            Some(text)
                if text.is_empty()
                    || text.len() > TEXT_BYTES_MAX
                    || text.chars().any(char::is_control) =>
            {
                Err(refuse(format!(
                    "`{name}` must be 1 to {TEXT_BYTES_MAX} bytes without control characters"
                )))
            }
            Some(text) => Ok(text),
        };
        let quantity = self.quantity.unwrap_or_else(|| fastrand::u32(1..=5));
        if quantity == 0 || quantity > QUANTITY_MAX {
            return Err(refuse(format!("`quantity` must be 1 to {QUANTITY_MAX}")));
        }
        Ok(Self {
            customer: Some(text("customer", self.customer, &CUSTOMERS)?),
            item: Some(text("item", self.item, &ITEMS)?),
            quantity: Some(quantity),
            reject: self.reject,
        })
    }
}

fn refuse(why: String) -> Error {
    Error::invalid("reading an order", why)
}

/// An order as it was recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Order {
    /// Its position in commit order.
    pub(crate) number: i64,
    /// Its id, which is its message's id too.
    pub(crate) id: String,
    pub(crate) customer: String,
    pub(crate) item: String,
    pub(crate) quantity: u32,
}

impl Order {
    /// The body of its message.
    pub(crate) fn body(&self) -> Result<Vec<u8>> {
        serde_json::to_vec(self)
            .map_err(|error| refuse("it cannot be encoded".to_owned()).caused_by(error))
    }

    /// Builds the `orders.placed` message.
    pub(super) fn message(&self, outbox: &Outbox) -> Result<Message> {
        outbox
            .message(TOPIC)
            .id(self.id.clone())
            .key(self.customer.clone())
            .header("content-type", "application/json")
            .body(self.body()?)
            .build()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_fills_defaults_and_checks_ranges() {
        let order = NewOrder::default().complete().unwrap();
        assert!(order.customer.is_some() && order.item.is_some());
        assert!((1..=5).contains(&order.quantity.unwrap()));
        for refused in [
            r#"{"quantity":0}"#.to_owned(),
            format!(r#"{{"customer":"{}"}}"#, "x".repeat(201)),
            r#"{"item":"a\nb"}"#.to_owned(),
        ] {
            let order: NewOrder = serde_json::from_str(&refused).unwrap();
            assert!(order.complete().is_err(), "{refused}");
        }
    }
}
