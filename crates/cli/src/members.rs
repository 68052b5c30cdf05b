//! Reads a barrier's members from a file: one name per line, or JSON.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use sendoff_core::barrier::{MEMBERS_MAX, MemberName, Refusal, RefusalCode};
use sendoff_core::text::{self, Line, Lines};
use sendoff_core::{Error, ErrorKind};
use sendoff_server::json::{Members, misread};

use crate::exit::Failure;

const READING: &str = "reading the members";
/// The size limit of a JSON list: enough for the most members, with names of about 100 bytes.
const JSON_BYTES_MAX: usize = 128 << 20;
/// The most rows at each end of a list that are reported as metadata.
const EDGE_ROWS: usize = 10;
/// Common column headings and footers.
const LABELS: [&str; 12] = [
    "id",
    "ids",
    "name",
    "names",
    "member",
    "members",
    "file",
    "files",
    "filename",
    "file name",
    "document",
    "total",
];

/// Reads a file with one name per line.
///
/// # Errors
/// If the file is unreadable, a name is too long, or there are too many names. The error gives the
/// line number.
pub(crate) fn from_lines(path: &Path) -> Result<Members, Failure> {
    let (subject, file) = open(path)?;
    let names = lines(file, &subject)?;
    Ok(warn_if_empty(Members::ungrouped(names), &subject))
}

/// Reads a file that is a JSON list of names, or an object of groups with a list each.
///
/// # Errors
/// If the file is unreadable, too large, or has another shape.
pub(crate) fn from_json(path: &Path) -> Result<Members, Failure> {
    let (subject, file) = open(path)?;
    let text = text::read(file, JSON_BYTES_MAX).map_err(|error| unreadable(&subject, error))?;
    serde_json::from_str(&text).map(|members| warn_if_empty(members, &subject)).map_err(|error| {
            Error::invalid(READING, misread(&error))
                .subject(subject)
                .advice(
                    r#"write ["a.xml", "b.xml"] or {"group": ["a.xml"]}; a name that is not UTF-8 is {"base64": "..."}"#,
                )
                .into()
        })
}

fn open(path: &Path) -> Result<(String, Box<dyn BufRead>), Failure> {
    if path == Path::new("-") {
        return Ok(("standard input".to_owned(), Box::new(BufReader::new(io::stdin()))));
    }
    let subject = path.display().to_string();
    let file = File::open(path).map_err(|error| unreadable(&subject, error))?;
    Ok((subject, Box::new(BufReader::with_capacity(1 << 16, file))))
}

fn unreadable(subject: &str, error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::FileTooLarge => Error::new(ErrorKind::TooLarge, READING),
        io::ErrorKind::InvalidData => Error::new(ErrorKind::Invalid, READING),
        _ => Error::new(ErrorKind::Invalid, READING)
            .advice("give a readable file, or - for standard input"),
    }
    .subject(subject)
    .caused_by(error)
}

fn lines(from: impl BufRead, subject: &str) -> Result<Vec<Vec<u8>>, Failure> {
    let refuse = |code, detail: String| Err(Failure::refused(READING, Refusal::new(code, detail)));
    let failed = |error| unreadable(subject, error);
    let mut lines = Lines::new(from, MemberName::BYTES_MAX).map_err(failed)?;
    let mut is_table = subject.to_ascii_lowercase().ends_with(".csv");
    let mut separators = vec![b',', b';'];
    let (mut names, mut numbers, mut warned) = (Vec::new(), Vec::new(), false);
    while let Some(line) = lines.read().map_err(failed)? {
        let place = || format!("line {} of {subject}", lines.number());
        let Line::Text(mut name) = line else {
            let limit = MemberName::BYTES_MAX;
            let detail = format!("{} has more than {limit} bytes, the limit of a name", place());
            return refuse(RefusalCode::TooLarge, detail);
        };
        if let Some(separator) = declared_separator(&name).filter(|_| names.is_empty()) {
            (is_table, separators) = (true, vec![separator]);
            continue;
        }
        if names.len() == MEMBERS_MAX {
            let detail =
                format!("{subject} has more than {MEMBERS_MAX} names, the limit of a barrier");
            return refuse(RefusalCode::TooLarge, detail);
        }
        let is_saved_by_app = is_table || !lines.is_unix();
        let mut why = None;
        match unquoted(&name) {
            Some(cell) if is_saved_by_app && cell.is_empty() => why = Some("is an empty cell"),
            Some(cell) if is_saved_by_app => name = cell,
            _ if is_table && name.iter().any(|byte| *byte == b'"' || separators.contains(byte)) => {
                why = Some("is not a single CSV field");
            }
            _ => {}
        }
        match why.or_else(|| ambiguity(&name)) {
            Some(why) if is_saved_by_app => {
                let detail = format!("{} {why}; correct it, or use --members-json", place());
                return refuse(RefusalCode::Invalid, detail);
            }
            // Unix programs pipe in arbitrary file names and rely on getting them byte for byte.
            Some(why) if !warned => {
                warned = true;
                tracing::warn!("{} {why}; acknowledgements must match it byte for byte", place());
            }
            _ => {}
        }
        names.push(name);
        numbers.push(lines.number());
    }
    // `echo "$UNSET"` must not create a barrier that completes at once.
    if names.is_empty() && lines.number() > 0 {
        return refuse(RefusalCode::Invalid, format!("{subject} has lines but no names"));
    }
    if is_table || !lines.is_unix() {
        for index in metadata_rows(&names) {
            tracing::warn!(
                "line {} of {subject} looks like a heading, note or total, but becomes a member",
                numbers[index]
            );
        }
    }
    Ok(names)
}

/// The rows at either end of a spreadsheet's list that do not look like its names.
fn metadata_rows(names: &[Vec<u8>]) -> Vec<usize> {
    let shape = |name: &Vec<u8>| {
        let has = |bytes: &[u8]| name.iter().any(|byte| bytes.contains(byte));
        [has(b" "), has(b":"), has(b"0123456789.@/")]
    };
    let is_label = |name: &Vec<u8>| {
        name.starts_with(b"# ")
            || LABELS.iter().any(|label| name.eq_ignore_ascii_case(label.as_bytes()))
    };
    // Titles can outnumber the names of a short list, but only a total follows them.
    let Some(usual) = names.iter().rev().find(|name| !is_label(name)).map(shape) else {
        return (0..names.len().min(EDGE_ROWS)).collect();
    };
    let usual = names.get(EDGE_ROWS).map_or(usual, shape);
    let is_odd = |index: &usize| is_label(&names[*index]) || shape(&names[*index]) != usual;
    let first = (0..names.len()).take_while(is_odd).count();
    let end = names.len() - (first..names.len()).rev().take_while(is_odd).count();
    // Where names vary anyway, an unusual one proves nothing.
    let is_uniform = end - first > 1 && !(first..end).any(|index| is_odd(&index));
    let edges = (0..first).take(EDGE_ROWS).chain((end..names.len()).take(EDGE_ROWS));
    edges.filter(|index| is_uniform || is_label(&names[*index])).collect()
}

/// A failed export leaves an empty file.
fn warn_if_empty(members: Members, subject: &str) -> Members {
    if members.is_empty() {
        tracing::warn!(
            "{subject} lists no members; a sealed barrier without any completes at once"
        );
    }
    members
}

/// Reads Excel's `sep=;` line.
fn declared_separator(line: &[u8]) -> Option<u8> {
    let cell = unquoted(line);
    let (separator, word) = cell.as_deref().unwrap_or(line).split_last()?;
    (word.eq_ignore_ascii_case(b"sep=") && !separator.is_ascii_alphanumeric()).then_some(*separator)
}

/// The content of a line that is one quoted CSV field.
fn unquoted(line: &[u8]) -> Option<Vec<u8>> {
    let inner = str::from_utf8(line).ok()?.strip_prefix('"')?.strip_suffix('"')?;
    (!inner.replace("\"\"", "").contains('"')).then(|| inner.replace("\"\"", "\"").into())
}

/// Why a line may not be the name that its author sees.
fn ambiguity(name: &[u8]) -> Option<&'static str> {
    let Ok(name) = str::from_utf8(name) else { return Some("is not UTF-8") };
    if name.trim() != name {
        Some("starts or ends with whitespace")
    } else if name.contains('\t') || name.starts_with([',', ';']) || name.ends_with([',', ';']) {
        Some("seems to have several columns")
    } else if name.starts_with("```") {
        Some("is a Markdown fence")
    } else if name.contains(char::is_control) {
        Some("has a control character")
    } else {
        (name.starts_with('"') && name.ends_with('"')).then_some("has surrounding quotes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unix_line_is_a_name_as_it_is() {
        let names = lines(&b"a.xml\n b \n\xff\xfe\n\"last\""[..], "list").unwrap();
        assert_eq!(names, [&b"a.xml"[..], b" b ", b"\xff\xfe", b"\"last\""]);
        assert!(lines(&b""[..], "list").unwrap().is_empty());
    }

    #[test]
    fn a_spreadsheet_column_gives_the_names_in_its_cells() {
        let names = lines("\u{feff}a\r\n\r\n\"b, \"\"c\"\"\"\r\n".as_bytes(), "list").unwrap();
        assert_eq!(names, [&b"a"[..], b"b, \"c\""]);
        assert_eq!(lines(&b"\"a,b\"\n"[..], "list.csv").unwrap(), [b"a,b"]);
        assert!(lines(&b"a,checked\n"[..], "list.csv").is_err());
    }

    #[test]
    fn a_leading_sep_line_is_no_member_and_names_the_separator() {
        for list in ["sep=;\na,b\n", "\u{feff}SEP=,\r\n\"a,b\"\r\n", "\"sep=\t\"\na,b"] {
            assert_eq!(lines(list.as_bytes(), "list").unwrap(), [b"a,b"], "{list:?}");
        }
        assert_eq!(lines(&b"a\nsep=;\n"[..], "list").unwrap().len(), 2);
        for list in ["sep=|\na|b\n", "sep=;\n"] {
            assert!(lines(list.as_bytes(), "list").is_err(), "{list:?}");
        }
    }

    #[test]
    fn headings_and_totals_are_noticed() {
        for (list, rows) in [
            ("Export of 3 May|Source: ERP|Invoice|a.xml|b.xml|Total", &[0, 1, 2, 5][..]),
            ("name|Ada Lovelace|Bob|Grace Hopper", &[0]),
            ("a.xml|b.xml|c.xml", &[]),
            ("Ada Lovelace|Bob|Grace Hopper|Eve", &[]),
            ("", &[]),
        ] {
            let names: Vec<Vec<u8>> = list.split_terminator('|').map(Into::into).collect();
            assert_eq!(metadata_rows(&names), rows, "{list}");
        }
    }

    #[test]
    fn invalid_name_is_reported_with_its_line() {
        let long = [b"a\n".as_slice(), &[b'x'; 1_025]].concat();
        for (bytes, code) in [
            (&long[..], RefusalCode::TooLarge),
            (b"a\r\nb \r\n", RefusalCode::Invalid),
            (b"a\r\nM\xfcller\r\n", RefusalCode::Invalid),
            (b"a\r\n\"\"\r\n", RefusalCode::Invalid),
            (b"a\r\nb;;\r\n", RefusalCode::Invalid),
            (b"a\r\n\"b\",\"c\"\r\n", RefusalCode::Invalid),
        ] {
            let Err(Failure::Refused { refusal, .. }) = lines(bytes, "list") else {
                panic!("it was taken");
            };
            assert_eq!(refusal.code(), code);
            assert!(refusal.detail().contains("line 2 of list"), "{refusal}");
        }
    }
}
