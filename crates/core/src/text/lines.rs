//! Reads a stream line by line, in bounded memory.

use std::io::{self, BufRead, Bytes, Chain, Cursor, Read};

use super::encoding::{BYTE_ORDER_MARK, Encoding};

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
    encoding: Encoding,
    bytes_max: usize,
    number: u64,
    is_unix: bool,
    after_cr: bool,
    skipping: bool,
}

impl<R: BufRead> Lines<R> {
    /// Detects the encoding. A line may have `bytes_max` bytes as UTF-8.
    ///
    /// # Errors
    /// The input is unreadable or UTF-32.
    pub fn new(mut from: R, bytes_max: usize) -> io::Result<Self> {
        let mut start = Vec::new();
        from.by_ref().take(4).read_to_end(&mut start)?;
        let (encoding, mark) = Encoding::detect(&start)?;
        let is_unix = mark == 0 && matches!(encoding, Encoding::Utf8);
        let from = Cursor::new(start.split_off(mark)).chain(from).bytes();
        Ok(Self { from, encoding, bytes_max, number: 0, is_unix, after_cr: false, skipping: false })
    }

    /// The number of the last line read, counting blank ones.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether the input so far has no byte order mark, UTF-16 or carriage return.
    pub fn is_unix(&self) -> bool {
        self.is_unix
    }

    /// The next line that is not blank.
    ///
    /// # Errors
    /// The input is unreadable or invalid UTF-16.
    pub fn read(&mut self) -> io::Result<Option<Line>> {
        while self.skipping && self.raw_line()?.is_some() {}
        while let Some(raw) = self.raw_line()? {
            self.number += 1;
            if self.skipping {
                return Ok(Some(Line::TooLong));
            }
            let text = self.encoding.to_utf8(&raw)?;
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

    /// Reads up to the next line ending. Sets `skipping` if it stops at the limit instead.
    fn raw_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.skipping = false;
        let mut line = Vec::new();
        while let Some(first) = self.from.next().transpose()? {
            let end = line.len();
            line.push(first);
            let mut unit = u16::from(first);
            if let Encoding::Utf16(read) = self.encoding {
                let Some(second) = self.from.next().transpose()? else { break };
                line.push(second);
                unit = read([first, second]);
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
