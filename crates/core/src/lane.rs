//! Lanes: hash partitions of the outbox, which relays divide among themselves.
//!
//! A lane is a number from 0 to `lanes - 1`: the first four bytes, big-endian, of the MD5 of the
//! key's UTF-8 bytes (or the id's, if there is no key), modulo the number of lanes. MD5 is used for
//! distribution, not security. The database computes the lane, so a plain INSERT can omit it.
//! The MySQL store uses CRC-32, since MySQL 9.6 has no `MD5()`.

use std::fmt;

use md5::{Digest, Md5};

/// The default number of lanes in a store.
pub const LANES_DEFAULT: u16 = 64;

/// A lane's number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize)]
pub struct Lane(pub u16);

impl Lane {
    /// Returns the lane for a message's key (or its id, if it has no key) in a store with `lanes`
    /// lanes. The databases compute the same value.
    ///
    /// ```
    /// use sendoff_core::lane::Lane;
    /// assert_eq!(Lane::of("customer-7", 64), Lane(41));
    /// assert_eq!(Lane::of("customer-7", 1), Lane(0));
    /// ```
    #[must_use]
    pub fn of(key_or_id: &str, lanes: u16) -> Self {
        let digest = Md5::digest(key_or_id.as_bytes());
        let word = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
        let lane = word % u32::from(lanes.max(1));
        Self(u16::try_from(lane).unwrap_or(0))
    }
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
