//! Character encodings. A byte or character that does not fit is an error, never replaced.

use std::borrow::Cow;

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use mlua::LuaString;

use super::meter::Meter;
use super::text::{Lines, check_size, invalid};
use crate::value::Halt;

/// How much is converted between checks of the limits.
const CHUNK: usize = 16 << 10;

/// An encoding. `encoding_rs` treats Latin-1 and ASCII as Windows-1252, which suits reading, since
/// files are often mislabelled. Writing must keep to their own characters.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Charset {
    encoding: &'static Encoding,
    pub(super) name: &'static str,
    last: char,
}

impl Default for Charset {
    fn default() -> Self {
        Self { encoding: UTF_8, name: "UTF-8", last: char::MAX }
    }
}

impl Charset {
    pub(crate) fn named(label: &str) -> Option<Self> {
        let label = Some(label).filter(|label| label.len() < 64)?;
        let label = label.to_ascii_lowercase().replace("latin-", "latin");
        let encoding = Encoding::for_label_no_replacement(label.as_bytes())?;
        let mut charset = Self { encoding, name: encoding.name(), last: char::MAX };
        if charset.is_utf16() {
            charset.name = "UTF-16";
        } else if label.contains("ascii") || label.contains("ansi") {
            charset = Self { encoding: UTF_8, name: "US-ASCII", last: '\x7f' };
        } else if encoding == WINDOWS_1252 && !label.contains("1252") {
            charset = Self { encoding, name: "ISO-8859-1", last: '\u{ff}' };
        }
        Some(charset)
    }

    pub(crate) fn is_utf16(self) -> bool {
        self.encoding == UTF_16LE || self.encoding == UTF_16BE
    }

    pub(super) fn is_unicode(self) -> bool {
        self.name.starts_with("UTF-")
    }

    pub(crate) fn is_writable(self) -> bool {
        self.encoding == UTF_8 || self.is_utf16() || self.encoding.is_single_byte()
    }

    pub(super) fn is_read_as_utf8(self) -> bool {
        self.encoding == UTF_8
    }

    /// Keeps the name, but writes only ASCII.
    pub(super) fn only_ascii(self) -> Self {
        Self { last: '\x7f', ..self }
    }

    /// Whether text in this encoding could be this UTF-8 by accident, as Latin-1's `É®` is `ɮ`.
    /// Accidents give characters of two bytes, and in a single-byte encoding, lone and unusual ones.
    pub(super) fn may_pass_for(self, text: &str) -> bool {
        let is_unusual = |c: char| c >= '\u{180}' && self.byte(c).is_none();
        text.split(|c: char| c.is_ascii()).all(|run| match self.encoding.is_single_byte() {
            true => run.len() <= 2 && run.chars().all(is_unusual),
            false => run.chars().all(|c| c.len_utf8() == 2),
        })
    }

    /// Converts a document to UTF-8. A byte order mark overrides the encoding and is dropped.
    pub(super) fn decode<'a>(
        self,
        meter: &Meter<'_>,
        bytes: &'a [u8],
    ) -> Result<Cow<'a, str>, Halt> {
        check_size(bytes.len())?;
        let (encoding, mark) = match bytes {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
                return Err(invalid("line 1: the document is UTF-32; save it as UTF-8"));
            }
            [1..=0x7f, 0, 1..=0x7f, 0, ..] => (UTF_16LE, 0),
            [0, 1..=0x7f, 0, 1..=0x7f, ..] => (UTF_16BE, 0),
            _ => Encoding::for_bom(bytes).unwrap_or((self.encoding, 0)),
        };
        let malformed = |before: &[u8]| {
            let what = format!(
                "the text is not valid {}; it is truncated, or needs an option such as \
                 encoding = \"windows-1252\"",
                encoding.name()
            );
            Lines::new(before).error(before.len(), invalid(what))
        };
        let mut rest = &bytes[mark..];
        if encoding == UTF_8 {
            let text = std::str::from_utf8(rest);
            return text
                .map(Cow::Borrowed)
                .map_err(|error| malformed(&rest[..error.valid_up_to()]));
        }
        let mut decoder = encoding.new_decoder_without_bom_handling();
        let (mut text, mut chunk) = (String::new(), String::with_capacity(CHUNK));
        loop {
            chunk.clear();
            let (result, read) =
                decoder.decode_to_string_without_replacement(rest, &mut chunk, true);
            rest = &rest[read..];
            meter.step(read)?;
            meter.reserve(chunk.len())?;
            text.push_str(&chunk);
            match result {
                DecoderResult::InputEmpty => return Ok(Cow::Owned(text)),
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => return Err(malformed(text.as_bytes())),
            }
        }
    }

    /// Fails if the encoding lacks a character of `text`.
    pub(super) fn check(self, meter: &Meter<'_>, text: &str) -> Result<(), Halt> {
        if self.is_unicode() {
            return Ok(());
        }
        for character in text.chars().filter(|character| !character.is_ascii()) {
            meter.step(0)?;
            if self.byte(character).is_none() {
                let (name, code) = (self.name, u32::from(character));
                return Err(invalid(format!("{name} has no character U+{code:04X}")));
            }
        }
        Ok(())
    }

    /// Encodes a document. A character that the encoding lacks becomes an XML character reference,
    /// so callers [`check`](Self::check) the parts where that would be wrong.
    pub(super) fn encode(self, meter: &Meter<'_>, mut text: &str) -> Result<LuaString, Halt> {
        if self.encoding == UTF_8 && self.is_unicode() {
            return meter.string(text);
        }
        let mut bytes = Vec::new();
        while !text.is_empty() {
            let (chunk, rest) = text.split_at(text.floor_char_boundary(CHUNK));
            let before = bytes.len();
            if self.encoding == UTF_16LE {
                bytes.extend(chunk.encode_utf16().flat_map(u16::to_le_bytes));
            } else if self.encoding == UTF_16BE {
                bytes.extend(chunk.encode_utf16().flat_map(u16::to_be_bytes));
            } else {
                for character in chunk.chars() {
                    match self.byte(character) {
                        Some(byte) => bytes.push(byte),
                        None => bytes.extend(format!("&#{};", u32::from(character)).bytes()),
                    }
                }
            }
            check_size(bytes.len())?;
            meter.step(chunk.len())?;
            meter.reserve(bytes.len() - before)?;
            text = rest;
        }
        meter.string(bytes)
    }

    /// Returns a character's byte in a single-byte encoding.
    fn byte(self, character: char) -> Option<u8> {
        if character.is_ascii() {
            return u8::try_from(character).ok();
        }
        if character > self.last {
            return None;
        }
        let mut byte = [0];
        let (_, _, written) = self.encoding.new_encoder().encode_from_utf8_without_replacement(
            character.encode_utf8(&mut [0; 4]),
            &mut byte,
            true,
        );
        (written == 1).then_some(byte[0])
    }
}
