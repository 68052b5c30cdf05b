//! A program that follows the manual of the last release keeps working, unless the changelog says otherwise.
//!
//! Other tests run today's manual and examples. So a released program is run as long as one of today's files
//! has it unchanged. If you change one, keep a copy in `crates/compat/programs/`, or list its break here.

use std::collections::BTreeSet;

use sendoff_repo_checks::{Tree, Violations};
use sha2::{Digest, Sha256};

const RELEASED_PROGRAMS: &str = "crates/compat/fixtures/0.1.7/programs.sha256";

/// Each program that no longer works, and the words of its upgrade step in the changelog.
const BREAKS: [(&str, &str); 3] = [
    (
        "2afe34d3d1ced784 docs/relay/babelqueue.md",
        "The `babelqueue` layout no longer ignores a top-level `source`",
    ),
    (
        "47ef28f09096d67d docs/tables/layouts.md",
        "A `custom` or `debezium` layout whose ids are not UUIDs needs a top-level `source`",
    ),
    ("b1d42aa108107960 docs/tables/wal.md", "`wal.prefix` has no default"),
];

fn hash(program: &str) -> String {
    Sha256::digest(program)[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The code blocks of a page that the tests do not skip.
fn blocks(page: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut lines = page.lines();
    let is_fence = |line: &&str| line.trim_start().starts_with("```");

    while let Some(opening) = lines.find(is_fence) {
        let block = lines.by_ref().take_while(|line| !is_fence(line));
        let text: String = block.flat_map(|line| [line, "\n"]).collect();

        if !opening.contains("no-run") {
            blocks.push(text);
        }
    }
    blocks
}

#[test]
fn every_released_program_is_still_tested_or_its_break_is_in_the_changelog() {
    let tree = Tree::read().unwrap();
    let changelog = tree.text("CHANGELOG.md").unwrap();
    let released = tree.text(RELEASED_PROGRAMS).unwrap();

    let files = tree.files().map(|file| hash(&file.text));
    let pages = tree.ending(".md").flat_map(|page| blocks(&page.text)).map(|block| hash(&block));
    let todays: BTreeSet<String> = files.chain(pages).collect();

    let mut violations = Violations::default();
    for (index, program) in released.lines().enumerate() {
        let is_unchanged = todays.contains(program.split(' ').next().unwrap());
        let upgrade_step = BREAKS.iter().find(|(broken, _)| *broken == program);

        let problem = match upgrade_step {
            None if !is_unchanged => "has changed, and is not among the breaks",
            Some(_) if is_unchanged => "is among the breaks, but has not changed",
            Some((_, words)) if !changelog.contains(words) => {
                "has no upgrade step in the changelog"
            }
            _ => continue,
        };
        violations.add(RELEASED_PROGRAMS, index + 1, format!("{program} {problem}"));
    }

    assert!(released.lines().count() > 200, "the list of programs is incomplete");
    violations.check("a released program keeps working, or the changelog has its upgrade step");
}
