//! Masks the secrets that a partner echoes, before its response is stored or shown.

use memchr::memmem;
use sendoff_core::PublishError;

use super::RESPONSE_BYTES_MAX;
use super::decompress::inflate;
use crate::host::outgoing::{Flaw, HttpResponse};
use crate::secret::{MASK, Secrets};

/// A shorter secret is masked only in the response to a request that used it: it could match
/// ordinary text.
const UNUSED_BYTES_MIN: usize = 8;
/// No spelling of a character is longer than this many times its UTF-8.
const GROWTH_MAX: usize = 10;

/// The secrets to mask, longest first, in case one contains another.
pub(super) struct Redactor(Vec<String>);

impl Redactor {
    pub(super) fn new(used: impl Iterator<Item = String>, all: &Secrets) -> Self {
        let others = all.0.values().filter(|value| value.len() >= UNUSED_BYTES_MIN).cloned();
        let mut secrets: Vec<String> = used.chain(others).filter(|one| !one.is_empty()).collect();
        secrets.sort_by(|one, other| other.len().cmp(&one.len()).then_with(|| one.cmp(other)));
        secrets.dedup();
        Self(secrets)
    }

    pub(super) fn response(&self, mut response: HttpResponse) -> HttpResponse {
        let headers = response.headers.iter();
        response.headers =
            headers.map(|(name, value)| (self.text(name), self.text(value))).collect();
        if self.is_in_gzip_file(&response.body) {
            response.drop_body(Flaw::HidesSecret);
        }
        response.body = self.bytes(std::mem::take(&mut response.body));
        if self.is_in_other_charset(&response.body) {
            response.drop_body(Flaw::HidesSecret);
        }
        if response.truncated {
            // The cut may have gone through a secret.
            let tail = self.0.first().map_or(0, String::len) * GROWTH_MAX;
            response.body.truncate(response.body.len().saturating_sub(tail));
        }
        response
    }

    pub(super) fn error(&self, error: PublishError) -> PublishError {
        if self.0.is_empty() {
            return error;
        }
        PublishError::new(error.class(), self.text(error.detail()))
            .with_response(self.text(error.response().unwrap_or_default()).as_bytes())
    }

    fn is_in_gzip_file(&self, body: &[u8]) -> bool {
        !self.0.is_empty()
            && body.starts_with(&[0x1f, 0x8b])
            && inflate("gzip", body, RESPONSE_BYTES_MAX).is_some_and(|(file, _)| self.is_in(&file))
    }

    /// Reads the body as Windows-1252 without zeros, which also covers Latin text in UTF-16.
    fn is_in_other_charset(&self, body: &[u8]) -> bool {
        if self.0.is_empty() || std::str::from_utf8(body).is_ok_and(|text| !text.contains('\0')) {
            return false;
        }
        let narrow: Vec<u8> = body.iter().copied().filter(|byte| *byte != 0).collect();
        self.is_in(encoding_rs::WINDOWS_1252.decode_without_bom_handling(&narrow).0.as_bytes())
    }

    fn is_in(&self, text: &[u8]) -> bool {
        self.bytes(text.to_vec()) != text
    }

    pub(super) fn text(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.bytes(text.into())).into_owned()
    }

    fn bytes(&self, text: Vec<u8>) -> Vec<u8> {
        self.0.iter().fold(text, |text, secret| mask(text, secret))
    }
}

fn mask(text: Vec<u8>, secret: &str) -> Vec<u8> {
    // No encoding escapes letters and digits, so most texts are ruled out by one search.
    let runs = secret.split(|c: char| !c.is_ascii_alphanumeric());
    if memmem::find(&text, runs.max_by_key(|run| run.len()).unwrap_or_default().as_bytes())
        .is_none()
    {
        return text;
    }
    let characters: Vec<Vec<String>> = secret.chars().map(spellings).collect();
    let (mut masked, mut at) = (Vec::with_capacity(text.len()), 0);
    while let Some(byte) = text.get(at) {
        if let Some(length) = match_length(&text[at..], &characters) {
            masked.extend_from_slice(MASK.as_bytes());
            at += length;
        } else {
            masked.push(*byte);
            at += 1;
        }
    }
    masked
}

/// Returns the length of the longest spelling of the secret that `text` begins with.
fn match_length(text: &[u8], characters: &[Vec<String>]) -> Option<usize> {
    let end = |at: usize, spelling: &String| {
        let found = text.get(at..at + spelling.len())?;
        // Hexadecimal digits in an escape have either case.
        let is_escape = spelling.len() > 1 && found.eq_ignore_ascii_case(spelling.as_bytes());
        (is_escape || found == spelling.as_bytes()).then_some(at + spelling.len())
    };
    let (first, rest) = characters.split_first()?;
    // There can be several: `%25` is a percent sign, or one followed by two digits.
    let mut ends: Vec<usize> = first.iter().filter_map(|spelling| end(0, spelling)).collect();
    for spellings in rest {
        if ends.is_empty() {
            return None;
        }
        let next = |at: usize| spellings.iter().filter_map(move |spelling| end(at, spelling));
        ends = ends.into_iter().flat_map(next).collect();
        ends.sort_unstable();
        ends.dedup();
    }
    ends.into_iter().max()
}

/// The ways to write a character in URLs, JSON and XML, and in one of those quoted in another.
fn spellings(c: char) -> Vec<String> {
    let mut all = vec![c.to_string()];
    if c.is_ascii_alphanumeric() {
        return all;
    }
    let code = u32::from(c);
    all.push(c.to_string().bytes().map(|byte| format!("%{byte:02x}")).collect());
    all.push(c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect());
    all.extend([format!("\\{c}"), format!("&#{code};"), format!("&#{code:03};")]);
    all.push(format!("&#x{code:x};"));
    let named: &[&str] = match c {
        ' ' => &["+"],
        '\n' => &["\\n"],
        '\r' => &["\\r"],
        '\t' => &["\\t"],
        '&' => &["&amp;"],
        '<' => &["&lt;"],
        '>' => &["&gt;"],
        '"' => &["&quot;"],
        '\'' => &["&apos;"],
        _ => &[],
    };
    all.extend(named.iter().map(|name| (*name).to_owned()));
    for once in all.clone() {
        all.push(once.replace('\\', "\\\\").replace('"', "\\\""));
        all.push(once.replace('%', "%25").replace('+', "%2b"));
        all.extend([once.replace('&', "&amp;"), once.replace('&', "\\u0026")]);
    }
    all.sort_unstable();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::bufread::GzEncoder;

    use super::{HttpResponse, Redactor, Secrets};

    fn redactor(secret: &str) -> Redactor {
        Redactor::new([secret.to_owned()].into_iter(), &Secrets::default())
    }

    #[test]
    fn a_secret_is_masked_however_it_is_escaped() {
        let redactor = redactor("p/w \"é\"&%25=");
        for echoed in [
            "p/w \"é\"&%25=",
            "p%2Fw%20%22%C3%A9%22%26%2525%3D",
            "p/w+%22%c3%a9%22%26%2525%3d",
            "p%252Fw%2520%2522%25C3%25A9%2522%2526%252525%253D",
            r#"p\/w \"\u00e9\"\u0026%25="#,
            r#"p/w \\\"é\\\"&%25="#,
            "p/w &quot;&#233;&quot;&amp;%25&#x3D;",
        ] {
            assert_eq!(redactor.text(&format!("p[{echoed}]p/w")), "p[***]p/w", "{echoed}");
        }
    }

    #[test]
    fn a_body_whose_secret_cannot_be_masked_is_dropped() {
        for (text, is_kept) in [("a hush-é b", false), ("a plain é", true)] {
            let mut gzip = Vec::new();
            let mut encoder = GzEncoder::new(text.as_bytes(), flate2::Compression::fast());
            encoder.read_to_end(&mut gzip).unwrap();
            let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for body in [gzip, utf16, encoding_rs::WINDOWS_1252.encode(text).0.into_owned()] {
                let mut response = HttpResponse::new(200);
                response.body = body.clone();
                let kept = redactor("hush-é").response(response).body;
                assert_eq!(kept, if is_kept { body } else { Vec::new() });
            }
        }
    }

    #[test]
    fn a_truncated_body_does_not_end_in_half_a_secret() {
        let mut response = HttpResponse::new(200);
        (response.body, response.truncated) = ([&[b'x'; 500][..], b"hush-hu"].concat(), true);
        let body = redactor("hush-hush").response(response).body;
        assert!(!body.is_empty() && body.iter().all(|byte| *byte == b'x'));
    }
}
