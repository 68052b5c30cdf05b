//! Draws the heavy traffic of some seeds: hundreds of messages on a key, and bodies near the limits on bytes.

use fastrand::Rng;

use crate::entries::Load;
use crate::scenario::{Draft, KEYS, TOPICS};

/// The default of `body_bytes_max`.
const BODY_BYTES_MAX: usize = 16 << 20;

pub(crate) fn is_busy_key(load: Load) -> bool {
    matches!(load, Load::OverAPage | Load::OverAWrite)
}

/// The messages of one transaction.
pub(crate) fn drafts(load: Load, rng: &mut Rng) -> Vec<Draft> {
    let sizes = match load {
        Load::OverAPage => vec![20; rng.usize(201..260)],
        Load::OverAWrite => vec![20; rng.usize(513..560)],
        Load::IntakeBytes => near(512 << 10, &[1, 2, 4], rng),
        Load::BatchBytes => near(1 << 20, &[1, 2], rng),
        Load::BufferBytes => near(4 << 20, &[1, 2, 4], rng),
        Load::WriteBytes => near(8 << 20, &[1, 2, 4], rng),
        Load::LargestBody => vec![BODY_BYTES_MAX, 20],
        Load::WindowBytes => near(32 << 20, &[4, 8], rng),
    };

    // A line hands out one delivery at a time, so only several keys can fill a claim.
    let has_one_key = is_busy_key(load) || rng.bool();
    let first_key = rng.usize(..KEYS.len());
    let draft = |(place, size)| Draft {
        topic: TOPICS[0],
        key: KEYS[if has_one_key { first_key } else { place % KEYS.len() }],
        shape: None,
        tenant: None,
        size,
    };
    sizes.into_iter().enumerate().map(draft).collect()
}

/// Sizes whose sum is just below, at or just above the limit, and then one that is sure to pass it.
fn near(limit: usize, counts: &[usize], rng: &mut Rng) -> Vec<usize> {
    let count = *rng.choice(counts).unwrap();
    let mut sizes = vec![limit / count; count];

    // Some limits also count names and headers.
    sizes[0] = rng.choice([sizes[0] - 2_000, sizes[0] - 1, sizes[0], sizes[0] + 1]).unwrap();
    sizes.push(4_000);
    sizes
}
