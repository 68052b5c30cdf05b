//! Near misses: names that differ from a member's in ways that external systems often cause.

use unicode_normalization::UnicodeNormalization;

/// Up to four forms of a name that ignore case, surrounding space, URL encoding and invisible
/// differences. Two names are near if they share a form.
#[must_use]
pub fn near_forms(name: &[u8]) -> Vec<Vec<u8>> {
    let fold = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        text.trim().to_lowercase().into_bytes()
    };
    let mut forms = vec![fold(name)];
    for form in [percent_decoded(name, false), percent_decoded(name, true), appearance(name).into()]
    {
        let form = fold(&form);
        if !forms.contains(&form) {
            forms.push(form);
        }
    }
    forms
}

/// Explains how `given` differs from a member's name that looks the same.
#[must_use]
pub fn invisible_difference(given: &[u8], member: &[u8]) -> Option<String> {
    if given == member || appearance(given) != appearance(member) {
        return None;
    }
    let (given, member) = match (str::from_utf8(given), str::from_utf8(member)) {
        (Ok(given), Ok(member)) => (Vec::from_iter(given.chars()), Vec::from_iter(member.chars())),
        (Err(_), _) => return Some("this name is not encoded as UTF-8".to_owned()),
        (_, Err(_)) => return Some("the member's name is not encoded as UTF-8".to_owned()),
    };
    let start = given.iter().zip(&member).take_while(|(a, b)| a == b).count();
    let (given, member) = (&given[start..], &member[start..]);
    let end = given.iter().rev().zip(member.iter().rev()).take_while(|(a, b)| a == b).count();
    let is_normalization = given.iter().copied().nfd().eq(member.iter().copied().nfd());
    Some(format!(
        "at character {} this name has {} where the member's has {}{}",
        start + 1,
        code_points(&given[..given.len() - end]),
        code_points(&member[..member.len() - end]),
        if is_normalization { " (different Unicode normalization)" } else { "" },
    ))
}

fn code_points(part: &[char]) -> String {
    const SHOWN: usize = 3;
    let named = part.iter().take(SHOWN).map(|&c| {
        let name = match c {
            ' ' => " (space)",
            '\t' => " (tab)",
            '\n' => " (line feed)",
            '\r' => " (carriage return)",
            '\u{a0}' | '\u{202f}' => " (no-break space)",
            '\u{feff}' => " (byte order mark)",
            _ if is_invisible(c) => " (invisible)",
            _ => "",
        };
        format!("U+{:04X}{name}", u32::from(c))
    });
    let named = named.collect::<Vec<_>>().join(" ");
    match part.len() {
        0 => "nothing".to_owned(),
        1..=SHOWN => named,
        _ => format!("{named} ..."),
    }
}

fn is_invisible(c: char) -> bool {
    crate::text::is_unprintable(c)
        || matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{fe0f}' | '\u{feff}')
}

/// Normalizes a name by visual appearance. Bytes that are not UTF-8 are read as Latin-1.
fn appearance(name: &[u8]) -> String {
    let text = String::from_utf8(name.to_vec())
        .unwrap_or_else(|_| name.iter().copied().map(char::from).collect());
    if name.iter().all(u8::is_ascii_graphic) {
        return text;
    }
    let mut seen = String::new();
    for c in text.nfkd().filter(|c| c.is_whitespace() || !is_invisible(*c)) {
        // Unicode's table also confuses `1` with `l`, which would make unrelated ids near.
        if c.is_ascii() {
            seen.push(c);
        } else {
            seen.extend(unicode_security::skeleton(c.encode_utf8(&mut [0; 4])));
        }
    }
    seen.split_whitespace().collect::<Vec<_>>().join(" ").nfc().collect()
}

fn percent_decoded(name: &[u8], plus_is_space: bool) -> Vec<u8> {
    let spaced = name.iter().map(|byte| if plus_is_space && *byte == b'+' { b' ' } else { *byte });
    percent_encoding::percent_decode(&spaced.collect::<Vec<_>>()).collect()
}

#[cfg(test)]
mod tests {
    use super::{invisible_difference, near_forms};

    fn near(one: &str, other: &str) -> bool {
        let others = near_forms(other.as_bytes());
        near_forms(one.as_bytes()).iter().any(|form| others.contains(form))
    }

    #[test]
    fn case_space_and_url_encoding_are_near() {
        assert!(near("Invoice.XML", "invoice.xml"));
        assert!(near(" a.xml\n", "a.xml"));
        assert!(near("a%20b.xml", "a b.xml"));
        assert!(near("a+b.xml", "a b.xml"));
        assert!(near("Acks%2Fb1", "acks/b1"));
        assert!(!near("a.xml", "b.xml"));
        assert!(!near("100%", "100"));
    }

    #[test]
    fn names_that_look_the_same_are_near_and_explained() {
        for (given, member, why) in [
            (
                "cafe\u{301}",
                "caf\u{e9}",
                "4 this name has U+0065 U+0301 where the member's has U+00E9",
            ),
            ("a", "\u{feff}a", "nothing where the member's has U+FEFF (byte order mark)"),
            ("a\r", "a", "carriage return"),
            ("a\u{a0}b", "a b", "no-break space"),
            ("\u{412}-1", "B-1", "U+0412"),
            ("b\u{2013}1", "b-1", "U+2013"),
        ] {
            assert!(near(given, member), "{given:?}");
            let message = invisible_difference(given.as_bytes(), member.as_bytes()).unwrap();
            assert!(message.contains(why), "{message}");
        }
        assert!(invisible_difference(b"\xe9", "\u{e9}".as_bytes()).unwrap().contains("UTF-8"));
        assert_eq!(invisible_difference(b"A", b"a"), None);
    }
}
