//! Reads a stream line by line, in bounded memory.

use std::io::{self, BufRead, Bytes, Chain, Cursor, Read};

use encoding_rs::{Encoding, UTF_8, UTF_16LE};

use super::encoding::{BYTE_ORDER_MARK, has_nul, malformed};

const LF: u16 = 0x0a;
const CR: u16 = 0x0d;

/// A line that is not blank.
#[derive(Debug, PartialEq, Eq)]
pub enum Line {
    /// Its bytes without the line ending. UTF-16 is converted; other bytes are unchecked.
    Text(Vec<u8>),
    /// It exceeds the limit. The next read skips the rest of it.
    TooLong,
}

/// The lines of UTF-8 or UTF-16 text, ended by LF, CRLF or CR.
#[derive(Debug)]
pub struct Lines<R> {
    from: Bytes<Chain<Cursor<Vec<u8>>, R>>,
    encoding: &'static Encoding,
    bytes_max: usize,
    number: u64,
    is_unix: bool,
    after_cr: bool,
    skipping: bool,
}

impl<R: BufRead> Lines<R> {
    /// Reads the byte order mark. A line may have `bytes_max` bytes as UTF-8.
    ///
    /// # Errors
    /// The input is unreadable.
    pub fn new(mut from: R, bytes_max: usize) -> io::Result<Self> {
        let mut start = Vec::new();
        from.by_ref().take(3).read_to_end(&mut start)?;
        let (encoding, mark) = Encoding::for_bom(&start).unwrap_or((UTF_8, 0));
        let is_unix = mark == 0;
        let from = Cursor::new(start.split_off(mark)).chain(from).bytes();
        Ok(Self { from, encoding, bytes_max, number: 0, is_unix, after_cr: false, skipping: false })
    }

    /// The number of the last line read, counting blank ones.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether the input so far has no byte order mark or carriage return.
    pub fn is_unix(&self) -> bool {
        self.is_unix
    }

    /// The next line that is not blank.
    ///
    /// # Errors
    /// The input is unreadable, is invalid UTF-16, or has a NUL.
    pub fn read(&mut self) -> io::Result<Option<Line>> {
        while self.skipping && self.raw_line()?.is_some() {}
        while let Some(raw) = self.raw_line()? {
            self.number += 1;
            if self.skipping {
                return Ok(Some(Line::TooLong));
            }
            let text = self.to_utf8(raw)?;
            if text.contains(&0) {
                return Err(has_nul(self.number));
            }

            // Concatenated files each bring their own mark.
            let text = text.strip_prefix(BYTE_ORDER_MARK.as_bytes()).unwrap_or(&text);
            if text.len() > self.bytes_max {
                return Ok(Some(Line::TooLong));
            }
            // `copy` on Windows appends Ctrl-Z.
            if !matches!(text.trim_ascii(), [] | [0x1a]) {
                return Ok(Some(Line::Text(text.to_vec())));
            }
        }
        Ok(None)
    }

    fn to_utf8(&self, line: Vec<u8>) -> io::Result<Vec<u8>> {
        if self.encoding == UTF_8 {
            return Ok(line);
        }

        let text = self.encoding.decode_without_bom_handling_and_without_replacement(&line);
        Ok(text.ok_or_else(|| malformed(self.number, self.encoding))?.into_owned().into_bytes())
    }

    /// Reads up to the next line ending. Sets `skipping` if it stops at the limit instead.
    fn raw_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.skipping = false;
        let mut line = Vec::new();
        while let Some(first) = self.from.next().transpose()? {
            let end = line.len();
            line.push(first);
            let mut unit = u16::from(first);
            if self.encoding != UTF_8 {
                let Some(second) = self.from.next().transpose()? else { break };
                line.push(second);
                unit = u16::from_le_bytes(if self.encoding == UTF_16LE {
                    [first, second]
                } else {
                    [second, first]
                });
            }
            let after_cr = std::mem::replace(&mut self.after_cr, unit == CR);
            self.is_unix &= unit != CR;
            if unit == LF && after_cr {
                line.clear();
            } else if unit == LF || unit == CR {
                line.truncate(end);
                return Ok(Some(line));
            } else if end / 2 > self.bytes_max {
                // UTF-16 is at most twice as long as UTF-8.
                self.skipping = true;
                break;
            }
        }
        Ok((!line.is_empty()).then_some(line))
    }
}
