//! Splits the input of `send --lines` into bodies.

use std::io::{self, BufRead, Read};

use sendoff_core::text::{BYTE_ORDER_MARK, Line, Lines};
use sendoff_core::{Error, ErrorKind, Result};

pub(super) struct LineReader<R> {
    input: Input<R>,
    bytes_max: usize,
}

enum Input<R> {
    Bytes(ByteLines<R>),
    Text(Lines<R>),
}

impl<R: BufRead> LineReader<R> {
    /// Keeps every byte but the line feeds.
    pub(super) fn bytes(from: R, bytes_max: usize) -> Self {
        Self { input: Input::Bytes(ByteLines { from, number: 0, has_warned: false }), bytes_max }
    }

    /// Converts to UTF-8, accepts any line ending and skips blank lines.
    pub(super) fn text(from: R, bytes_max: usize) -> Result<Self> {
        let lines = Lines::new(from, bytes_max).map_err(|error| unreadable(1, error))?;
        Ok(Self { input: Input::Text(lines), bytes_max })
    }

    /// The number of the last line read.
    pub(super) fn number(&self) -> u64 {
        match &self.input {
            Input::Bytes(lines) => lines.number,
            Input::Text(lines) => lines.number(),
        }
    }

    /// Reads the next body. The last line need not have an ending.
    pub(super) fn read(&mut self) -> Result<Option<Vec<u8>>> {
        let next = self.number() + 1;
        let (line, is_text) = match &mut self.input {
            Input::Bytes(lines) => (lines.read(self.bytes_max), false),
            Input::Text(lines) => (lines.read(), true),
        };
        let number = self.number().max(next);
        match line.map_err(|error| unreadable(number, error))? {
            None => Ok(None),
            Some(Line::TooLong) => Err(at_line(number, ErrorKind::TooLarge)
                .detail(format!("it has more than {} bytes, the limit", self.bytes_max))
                .advice("raise --body-bytes-max if the target accepts that size")),
            Some(Line::Text(body)) if is_text && str::from_utf8(&body).is_err() => {
                Err(at_line(number, ErrorKind::Invalid)
                    .detail("it is not UTF-8")
                    .advice("save the file as UTF-8"))
            }
            Some(Line::Text(body)) => Ok(Some(body)),
        }
    }
}

struct ByteLines<R> {
    from: R,
    number: u64,
    has_warned: bool,
}

impl<R: BufRead> ByteLines<R> {
    fn read(&mut self, bytes_max: usize) -> io::Result<Option<Line>> {
        let mut line = Vec::new();
        let bound = u64::try_from(bytes_max).unwrap_or(u64::MAX).saturating_add(1);
        if (&mut self.from).take(bound).read_until(b'\n', &mut line)? == 0 {
            return Ok(None);
        }
        self.number += 1;
        line.pop_if(|last| *last == b'\n');
        if !self.has_warned
            && let Some(what) = likely_mistake(&line)
        {
            self.has_warned = true;
            tracing::warn!(
                "line {} {what}, and is sent unchanged; add --text to read the input as a text file",
                self.number
            );
        }
        Ok(Some(if line.len() > bytes_max { Line::TooLong } else { Line::Text(line) }))
    }
}

/// Describes what an editor or a shell has probably added to a body.
fn likely_mistake(line: &[u8]) -> Option<&'static str> {
    if line.starts_with(BYTE_ORDER_MARK.as_bytes()) {
        Some("starts with a byte order mark")
    } else if matches!(line, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        Some("looks like UTF-16")
    } else if line.contains(&b'\r') {
        Some("has a carriage return")
    } else {
        line.trim_ascii().is_empty().then_some("is blank")
    }
}

fn at_line(number: u64, kind: ErrorKind) -> Error {
    Error::new(kind, "reading a line").subject(format!("standard input (line {number})"))
}

fn unreadable(number: u64, error: io::Error) -> Error {
    let is_invalid = error.kind() == io::ErrorKind::InvalidData;
    at_line(number, if is_invalid { ErrorKind::Invalid } else { ErrorKind::Unexpected })
        .caused_by(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bodies(input: &[u8]) -> Vec<Vec<u8>> {
        let mut reader = LineReader::bytes(input, 100);
        std::iter::from_fn(|| reader.read().unwrap()).collect()
    }

    #[test]
    fn an_empty_line_is_a_message_and_the_line_feed_is_not_part_of_one() {
        assert_eq!(bodies(b"a\n\nb\r\n"), [b"a".to_vec(), b"".to_vec(), b"b\r".to_vec()]);
        assert_eq!(bodies(b"a\nlast"), [b"a".to_vec(), b"last".to_vec()]);
        assert_eq!(bodies(b"\n"), [b"".to_vec()]);
        assert_eq!(bodies(b"\xff\xfea\0"), [b"\xff\xfea\0".to_vec()]);
        assert!(bodies(b"").is_empty());
    }

    #[test]
    fn a_line_at_the_limit_passes_and_one_over_it_is_refused_with_its_number() {
        let input = &b"12345\n123456\n"[..];
        for mut reader in [LineReader::bytes(input, 5), LineReader::text(input, 5).unwrap()] {
            assert_eq!(reader.read().unwrap().unwrap(), b"12345");
            let error = reader.read().unwrap_err();
            assert_eq!(error.kind(), ErrorKind::TooLarge);
            assert!(error.to_string().contains("line 2"), "{error}");
        }
    }
}
