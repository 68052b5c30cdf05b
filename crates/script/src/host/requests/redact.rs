//! Masks the secrets that a partner echoes, before its response is stored or shown.

use memchr::memmem;
use sendoff_core::PublishError;

use crate::host::outgoing::HttpResponse;
use crate::secret::Secrets;

const MASK: &[u8] = b"***";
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
        response.body = self.bytes(std::mem::take(&mut response.body));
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

    fn text(&self, text: &str) -> String {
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
            masked.extend_from_slice(MASK);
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
    fn a_truncated_body_does_not_end_in_half_a_secret() {
        let mut response = HttpResponse::new(200);
        (response.body, response.truncated) = ([&[b'x'; 500][..], b"hush-hu"].concat(), true);
        let body = redactor("hush-hush").response(response).body;
        assert!(!body.is_empty() && body.iter().all(|byte| *byte == b'x'));
    }
}
