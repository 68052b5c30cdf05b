//! Masks the values of message headers that may be credentials.

use sendoff_core::Headers;

const MASK: &str = "***";
/// Parts of names that suggest a credential.
const SECRET_WORDS: [&str; 13] = [
    "auth",
    "bearer",
    "cookie",
    "credential",
    "hmac",
    "jwt",
    "key",
    "pass",
    "pwd",
    "secret",
    "session",
    "signature",
    "token",
];
/// HTTP authentication schemes, and the first characters of every JWT.
const SECRET_PREFIXES: [&str; 4] = ["basic ", "bearer ", "token ", "eyj"];

/// The headers of a message to `topic`, with every name but without secrets.
pub fn masked_headers(topic: &str, headers: &Headers) -> Headers {
    headers.iter().map(|(name, value)| (name, masked_header(topic, name, value))).collect()
}

pub(super) fn masked_header(topic: &str, name: &str, value: &str) -> String {
    // A script can authenticate its HTTP request with a header of any name.
    let is_request = topic.ends_with(".$request");
    match name.to_ascii_lowercase().as_str() {
        "content-type" | "sendoff-bucket" | "sendoff-method" | "sendoff-object" => value.to_owned(),
        "sendoff-url" => masked_url(value),
        name if is_request || has_secret_word(name) => MASK.to_owned(),
        _ => masked_value(value),
    }
}

fn masked_value(value: &str) -> String {
    let lowercase = value.trim_start().to_ascii_lowercase();
    let is_url = value.contains("://") && !value.contains([' ', '"']);
    // JSON or `name=value` pairs, such as `kafka-headers` and `baggage`.
    let has_fields = !is_url && value.contains(['"', '=', ':']);
    if SECRET_PREFIXES.iter().any(|prefix| lowercase.starts_with(prefix))
        || has_fields && (has_secret_word(&lowercase) || value.contains("://"))
    {
        MASK.to_owned()
    } else if is_url {
        masked_url(value)
    } else {
        value.to_owned()
    }
}

/// A URL's scheme and host. Any part of its login, path or query may be a secret.
fn masked_url(url: &str) -> String {
    let is_scheme = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
    let (address, query) = url.split_at(url.find(['?', '#']).unwrap_or(url.len()));
    // With an `@` in the query, the `?` may be part of a password.
    let parts =
        address.split_once("://").filter(|(name, _)| is_scheme(name) && !query.contains('@'));
    let Some((scheme, rest)) = parts else { return MASK.to_owned() };
    // With an `@` after a `/`, what follows it may be the host or the end of the path.
    let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    if login.contains('/') {
        return MASK.to_owned();
    }

    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    match (host.contains('='), path.is_empty() && query.is_empty()) {
        (true, _) => MASK.to_owned(),
        (false, true) => format!("{scheme}://{rest}"),
        (false, false) => format!("{scheme}://{host}/{MASK}"),
    }
}

fn has_secret_word(lowercase: &str) -> bool {
    SECRET_WORDS.iter().any(|word| lowercase.contains(word))
}

#[cfg(test)]
mod tests {
    use super::{Headers, masked_headers};

    fn shown(topic: &str, name: &str, value: &str) -> String {
        masked_headers(topic, &Headers::from_iter([(name, value)])).get(name).unwrap().to_owned()
    }

    #[test]
    fn credentials_are_recognised_by_name_or_by_value() {
        for (name, value) in [
            ("Authorization", "hush"),
            ("X-API-Key", "hush"),
            ("Cookie", "a=hush"),
            ("ce-accesstoken", "hush"),
            ("forwarded", "Bearer hush"),
            ("user", "eyJhbGciOiJub25lIn0.hush."),
            ("kafka-headers", r#"[["authorization","hush"]]"#),
            ("baggage", "region=eu,token=hush"),
            ("reply-to", "amqp://user:hush@broker/replies"),
            ("callback", "https://shop.example/done?code=hush"),
            ("reply-to", "amqp://user:hush?hush@broker"),
            ("database", "sqlserver://host;password=hush"),
            ("hook", "https://shop.example/hooks/hush"),
            ("hook", "https://shop.example/hooks/a@hush"),
            ("links", r#"["https://user:hush@shop.example/"]"#),
        ] {
            assert!(!shown("orders", name, value).contains("hush"), "{name}");
        }
    }

    #[test]
    fn ordinary_values_are_shown_except_in_a_request() {
        for (name, value) in [("eventType", "PasswordChanged"), ("at", "12:00"), ("x-shop", "7")] {
            assert_eq!(shown("orders", name, value), value);
            assert_eq!(shown("acme.$request", name, value), "***");
        }
        assert_eq!(shown("acme.$request", "Content-Type", "text/xml"), "text/xml");
        assert_eq!(shown("acme.$request", "sendoff-url", "https://u:p@h/a?b"), "https://h/***");
    }
}
