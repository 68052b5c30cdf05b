//! Shortens a handler's stack trace to the size that is stored, without losing the application's frames.

use sendoff_core::PublishError;

const BYTES_MAX: usize = PublishError::RESPONSE_BYTES_MAX;
/// Stands for frames that were left out.
const GAP: &str = "...";

/// Parts of the paths where Python, Node.js and Go keep libraries.
const LIBRARY_PATHS: [&str; 7] = [
    "site-packages",
    "dist-packages",
    "/lib/python3",
    "<frozen ",
    "node_modules",
    "node:internal",
    "/pkg/mod/",
];

/// A Java frame has no path, so its library is known only by its package.
const LIBRARY_PACKAGES: [&str; 15] = [
    "java.",
    "jdk.",
    "jakarta.",
    "sendoff.",
    "com.fasterxml.",
    "com.mysql.",
    "com.zaxxer.",
    "io.quarkus.",
    "org.apache.",
    "org.hibernate.",
    "org.jooq.",
    "org.mariadb.",
    "org.postgresql.",
    "org.springframework.",
    "org.sqlite.",
];

/// Takes one frame per line, innermost first. An ORM's frames alone can fill the space, so the
/// innermost frame is kept first, then the application's, and then the libraries'.
pub(super) fn shorten(stack: &str) -> String {
    if stack.len() <= BYTES_MAX {
        return stack.to_owned();
    }

    let frames = Vec::from_iter(stack.lines());
    let mut by_importance = Vec::from_iter(0..frames.len());
    by_importance.sort_by_key(|&index| index > 0 && is_of_library(frames[index]));

    let mut is_kept = vec![false; frames.len()];
    let mut room = BYTES_MAX;
    for index in by_importance {
        // A gap may follow each frame, and both need a line feed.
        let size = frames[index].len() + GAP.len() + 2;
        is_kept[index] = size <= room || index == 0;
        if is_kept[index] {
            room = room.saturating_sub(size);
        }
    }

    let mut lines = Vec::new();
    for (frame, is_kept) in frames.into_iter().zip(is_kept) {
        if is_kept {
            lines.push(frame);
        } else if lines.last() != Some(&GAP) {
            lines.push(GAP);
        }
    }
    lines.join("\n")
}

fn is_of_library(frame: &str) -> bool {
    let method = frame.trim_start().trim_start_matches("at ");

    LIBRARY_PATHS.iter().any(|path| frame.contains(path))
        || LIBRARY_PACKAGES.iter().any(|package| method.starts_with(package))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_applications_frame_outlasts_those_of_libraries() {
        for (library, own) in [
            ("/v/lib/site-packages/sqlalchemy/orm/session.py:4 in flush", "/app/bill.py:7 in bill"),
            ("at Query.run (/app/node_modules/knex/lib/runner.js:4:1)", "at bill (/app/a.js:7:1)"),
            ("gorm.io/gorm.(*DB).Create (/go/pkg/mod/gorm.io/a.go:4)", "main.bill (/app/a.go:7)"),
            ("at org.hibernate.SessionImpl.flush(SessionImpl.java:4)", "at shop.A.b(A.java:7)"),
        ] {
            let libraries = [library; 40].join("\n");
            let shortened = shorten(&format!("{libraries}\n{own}\n{libraries}"));

            assert!(shortened.len() <= BYTES_MAX, "{shortened}");
            assert!(shortened.starts_with(library), "{shortened}");
            assert!(shortened.ends_with(&format!("\n{GAP}\n{own}\n{GAP}")), "{shortened}");
        }
    }

    #[test]
    fn only_a_stack_that_does_not_fit_changes() {
        let stack = |bytes: usize| format!("inner\n{}", "x".repeat(bytes - "inner\n".len()));

        assert_eq!(shorten(&stack(BYTES_MAX)), stack(BYTES_MAX));
        assert_eq!(shorten(&stack(BYTES_MAX + 1)), "inner\n...");
    }

    #[test]
    fn a_recursion_keeps_its_innermost_frames() {
        let frames = Vec::from_iter((100..400).map(|line| format!("/app/tree.py:{line} in walk")));
        let shortened = shorten(&frames.join("\n"));

        assert!(shortened.len() <= BYTES_MAX);
        assert!(shortened.starts_with(&frames[..20].join("\n")), "{shortened}");
    }
}
