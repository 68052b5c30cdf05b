//! Decides which encoding an XML document is in.

use quick_xml::Reader;
use quick_xml::events::Event;

use crate::document::charset::Charset;
use crate::document::text::invalid;
use crate::value::Halt;

/// Returns the encoding, and a warning if it had to choose between two.
///
/// A document that was taken out of XML, JSON or CSV is UTF-8 whatever it still declares.
pub(crate) fn detect(bytes: &[u8]) -> Result<(Charset, Option<String>), Halt> {
    let declared = declared(bytes)?;
    if declared.is_read_as_utf8() || bytes.is_ascii() {
        return Ok((declared, None));
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return Ok((declared, None)) };
    let chosen = if declared.may_pass_for(text) { declared } else { Charset::default() };
    let warning = format!(
        "a document that declares {} is valid UTF-8, and is read as {}; set encoding to choose",
        declared.name, chosen.name
    );
    Ok((chosen, Some(warning)))
}

fn declared(bytes: &[u8]) -> Result<Charset, Halt> {
    // A declaration is ASCII. After a byte order mark it has no say.
    let start = bytes.trim_ascii_start();
    let length = start.iter().take(1_024).take_while(|byte| byte.is_ascii()).count();
    let Ok(Event::Decl(declaration)) = Reader::from_reader(&start[..length]).read_event() else {
        return Ok(Charset::default());
    };
    match declaration.encoding().map(|label| label.ok().and_then(|label| Charset::named(&label))) {
        None => Ok(Charset::default()),
        // UTF-16 would not have been readable as ASCII. .NET programs often mislabel UTF-8 so.
        Some(Some(charset)) if charset.is_utf16() => Ok(Charset::default()),
        Some(Some(charset)) => Ok(charset),
        Some(None) => {
            Err(invalid("line 1: the declared encoding is unknown; set the encoding option"))
        }
    }
}
