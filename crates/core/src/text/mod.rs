//! Reads user-supplied text in common encodings, and formats text for display. Not a stable API.
//!
//! Message bodies are converted only if the user asks for that.

mod body_values;
mod body_words;
mod count;
mod encoding;
mod escape;
mod lines;

pub use body_values::without_body_values;
pub use count::{counted, grouped, plural};
pub use encoding::{BYTE_ORDER_MARK, decode};
pub use escape::{escape, escape_json, is_unprintable};
pub use lines::{Line, Lines};

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use encoding_rs::Encoding;

/// Maximum size of a configuration, script or secret file.
pub const FILE_BYTES_MAX: usize = 1 << 20;
const BUNDLE_BYTES_MAX: usize = 16 << 20;

/// Reads a text file of at most [`FILE_BYTES_MAX`] bytes.
///
/// # Errors
/// As [`read`].
pub fn read_file(path: &Path) -> io::Result<String> {
    read(File::open(path)?, FILE_BYTES_MAX)
}

/// Reads UTF-8 or UTF-16 text, drops the byte order mark and turns line endings into LF.
///
/// # Errors
/// The input is unreadable, too large or in another encoding. The error never quotes it.
pub fn read(from: impl Read, bytes_max: usize) -> io::Result<String> {
    let text = decode(&read_bytes(from, bytes_max)?)?.into_owned();
    Ok(if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text })
}

/// Reads a PEM or libpq file. These can be large. Without a byte order mark, any bytes are kept.
///
/// # Errors
/// The file is unreadable or too large, or is not in the encoding of its mark.
pub fn read_file_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = read_bytes(File::open(path)?, BUNDLE_BYTES_MAX)?;
    if Encoding::for_bom(&bytes).is_none() {
        return Ok(bytes);
    }
    Ok(decode(&bytes)?.into_owned().into_bytes())
}

fn read_bytes(from: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        let why = format!("it exceeds the limit of {bytes_max} bytes");
        return Err(io::Error::new(ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_text() {
        let clean = "a.xml\n\u{10a}\u{e9} \u{1f41f}\n\nlast";
        for (mark, ending) in [("", "\n"), ("", "\r\n"), ("\u{feff}", "\r\n"), ("\u{feff}", "\r")] {
            let text = format!("{mark}{}", clean.replace('\n', ending));
            let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
            let mut files = vec![text.clone().into_bytes()];
            if !mark.is_empty() {
                files.extend([utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]);
            }

            for bytes in files {
                assert_eq!(read(&bytes[..], 100).unwrap(), clean);
                // A pipe can deliver one byte at a time.
                let mut lines =
                    Lines::new(io::BufReader::with_capacity(1, &bytes[..]), 20).unwrap();
                for (number, text) in (1..).zip(clean.lines()).filter(|(_, text)| !text.is_empty())
                {
                    assert_eq!(lines.read().unwrap(), Some(Line::Text(text.into())));
                    assert_eq!(lines.number(), number);
                }
                assert_eq!(lines.read().unwrap(), None);
            }
        }
    }

    #[test]
    fn other_encodings_are_refused_by_name() {
        for (bytes, why) in [
            (&b"a\nung\xfcltig"[..], "line 2 is not UTF-8"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1 has a NUL"),
            (b"a\0b\0", "line 1 has a NUL"),
            (b"\xff\xfea\0b", "UTF-16"),
            (b"\xff\xfe\x3d\xd8a\0", "UTF-16"),
        ] {
            assert!(read(bytes, 100).unwrap_err().to_string().contains(why), "{why}");
        }
    }

    #[test]
    fn a_line_with_a_nul_is_refused() {
        let mut lines = Lines::new(&b"a\nb\0c\0"[..], 9).unwrap();
        assert_eq!(lines.read().unwrap(), Some(Line::Text(b"a".into())));
        assert!(lines.read().unwrap_err().to_string().contains("line 2 has a NUL"));
    }

    #[test]
    fn endless_input_is_refused_at_the_limit() {
        assert_eq!(read(io::repeat(b'x'), 9).unwrap_err().kind(), ErrorKind::FileTooLarge);
        let mut lines = Lines::new(io::BufReader::new(io::repeat(b'x')), 9).unwrap();
        assert_eq!(lines.read().unwrap(), Some(Line::TooLong));
    }

    #[test]
    fn escaped_text_stays_on_its_line() {
        assert_eq!(escape("\u{e9}\t\n\u{1b}\u{9b}\u{202e}"), "\u{e9}\t\\n\\u{1b}\\u{9b}\\u{202e}");
        assert_eq!(escape_json("[1,\r\n\"\u{85}\u{2028}\"]"), r#"[1,  "\u0085\u2028"]"#);
    }
}
