//! An order: the application row that is the source of truth, and its message.
//!
//! The body is derived deterministically from the row, so deliveries are checked against the row
//! rather than a stored copy. It begins with the order's id, which exposes a delivery under the
//! wrong id.

use sendoff_core::time::Timestamp;
use sendoff_core::{Message, Result};
use uuid::Uuid;

/// The source of every message.
pub const SOURCE: &str = "crash";

/// The topic of most messages.
pub const TOPIC: &str = "orders.placed";

/// Messages to this topic fail permanently until the harness lifts the failure.
pub const POISON_TOPIC: &str = "orders.poison";

/// A row of `orders`, without the key version that the database assigns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// The id of both the order and its message.
    pub id: Uuid,
    /// The message key, if any.
    pub key: Option<String>,
    /// The seed for the body's bytes.
    pub seed: i64,
    /// The body's size in bytes: 0, or at least [`ID_BYTES`].
    pub length: i32,
}

/// The length of an id as text.
pub const ID_BYTES: i32 = 36;

impl Order {
    /// Creates an order whose body is usually small, and sometimes empty or large.
    pub fn random(random: &mut fastrand::Rng, key: Option<String>) -> Self {
        let length = match random.u32(..100) {
            0..4 => 0,
            4..90 => ID_BYTES + random.i32(0..400),
            90..99 => ID_BYTES + random.i32(400..20_000),
            _ => ID_BYTES + random.i32(20_000..300_000),
        };
        Self {
            id: uuid::Builder::from_random_bytes(random.u128(..).to_le_bytes()).into_uuid(),
            key,
            seed: random.i64(..),
            length,
        }
    }

    /// Builds the body: the id, then seeded random bytes, including NUL and invalid UTF-8.
    #[must_use]
    pub fn body(&self) -> Vec<u8> {
        let Ok(length) = usize::try_from(self.length) else {
            return Vec::new();
        };
        let mut body = self.id.to_string().into_bytes();
        let written = body.len();
        body.resize(length, 0);
        if let Some(rest) = body.get_mut(written..) {
            fastrand::Rng::with_seed(self.seed.cast_unsigned()).fill(rest);
        }
        body
    }

    /// Builds the order's message.
    ///
    /// # Errors
    /// Those of [`sendoff_core::message::MessageBuilder::build`].
    pub fn message(&self, topic: &str, due_at: Option<Timestamp>) -> Result<Message> {
        let mut message = Message::builder(SOURCE, topic)
            .id(self.id.to_string())
            .header("seed", self.seed.to_string())
            .body(self.body());
        if let Some(key) = &self.key {
            message = message.key(key);
        }
        if let Some(due_at) = due_at {
            message = message.due_at(due_at);
        }
        message.build()
    }
}

#[cfg(test)]
mod tests {
    use super::Order;

    #[test]
    fn a_body_is_reproducible_and_begins_with_the_id() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..200 {
            let order = Order::random(&mut random, None);
            let body = order.body();
            assert_eq!(body.len(), usize::try_from(order.length).unwrap());
            assert_eq!(body, order.clone().body());
            assert!(body.is_empty() || body.starts_with(order.id.to_string().as_bytes()));
        }
    }
}
