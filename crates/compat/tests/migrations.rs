//! Released migrations never change: databases store their checksums and would be refused.

use std::path::Path;

use sha2::{Digest, Sha256};

/// Oldest first. Each has a folder in `fixtures`.
pub(crate) const RELEASES: [&str; 8] =
    ["0.1.0", "0.1.1", "0.1.2", "0.1.3", "0.1.4", "0.1.5", "0.1.6", "0.1.7"];

pub(crate) fn fixture(release: &str, name: &str) -> String {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures");
    std::fs::read_to_string(fixtures.join(release).join(name)).unwrap()
}

/// The migrations below `folder` up to `release`, each verified against its checksum.
pub(crate) fn released(release: &str, folder: &str) -> Vec<String> {
    // `sha256sum` output for the files that a release added, in the order in which they run.
    let releases = &RELEASES[..=RELEASES.iter().position(|one| *one == release).unwrap()];
    let pinned: String = releases.iter().map(|one| fixture(one, "migrations.sha256")).collect();
    let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../stores/src");
    let pinned = pinned.lines().map(|line| line.split_once("  ").unwrap());
    pinned
        .filter(|(_, path)| path.starts_with(folder))
        .map(|(checksum, path)| {
            let text = std::fs::read_to_string(stores.join(path))
                .unwrap_or_else(|error| panic!("{path}: {error}"));
            let found: String = Sha256::digest(&text).iter().map(|b| format!("{b:02x}")).collect();
            assert_eq!(found, checksum, "{path} is released; add a new migration instead");
            text
        })
        .collect()
}

#[test]
fn released_migrations_are_unchanged() {
    assert_eq!(
        RELEASES.map(|release| released(release, "").len()),
        [33, 41, 53, 63, 71, 80, 90, 102]
    );
}
