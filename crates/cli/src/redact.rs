//! Masks passwords in connection strings, valid or not, before they are displayed.
//!
//! The end of an unescaped password cannot be known, so this errs on the side of masking too much.

/// A URL or `key=value` string without its secrets. A webhook's URL follows the webhook's rules.
pub(crate) fn masked(text: &str) -> String {
    if is_webhook(text) {
        let address = sendoff_brokers::Target::read(text);
        return address.map_or_else(|_| "***".to_owned(), |address| address.to_string());
    }
    let (scheme, rest) = text.split_at(scheme_len(text));
    let Some((head, secret)) = secret_value(rest).map(|at| rest.split_at(at)) else {
        return format!("{scheme}{}", masked_login(scheme, rest));
    };
    let head = match head.find(':') {
        // What looked like a parameter may be the middle of the login's password.
        Some(colon) if secret.contains('@') => head[..=colon].to_owned(),
        _ => masked_login(scheme, head),
    };
    format!("{scheme}{}***", head.trim_end_matches('*'))
}

/// Masks `value` wherever `message` quotes it, if it looks like a connection string.
pub(crate) fn without_value(message: &str, value: &str) -> String {
    let is_url = value.contains("://") || (value.contains(':') && value.contains('@'));
    if is_webhook(value) || !(is_url || secret_value(value).is_some()) {
        return message.to_owned();
    }
    replaced(message, value)
}

/// Masks the connection strings on the command line wherever `message` quotes them.
pub(crate) fn without_arguments(message: &str) -> String {
    arguments().fold(message.to_owned(), |message, value| without_value(&message, &value))
}

/// The same for a command line that was not understood, where any argument may be a secret URL.
pub(crate) fn usage_error(message: &str) -> String {
    arguments().fold(message.to_owned(), |message, value| replaced(&message, &value))
}

fn replaced(message: &str, value: &str) -> String {
    match masked(value) {
        masked if masked == value => message.to_owned(),
        masked => {
            message.replace(&format!("{value:?}"), &format!("{masked:?}")).replace(value, &masked)
        }
    }
}

/// Every argument, and the value of each `--flag=value`.
fn arguments() -> impl Iterator<Item = String> {
    std::env::args_os().flat_map(|argument| {
        let argument = argument.to_string_lossy().into_owned();
        let flag = argument.strip_prefix("--").and_then(|flag| flag.split_once('='));
        let value = flag.map(|(_, value)| value.to_owned());
        std::iter::once(argument).chain(value)
    })
}

fn is_webhook(text: &str) -> bool {
    text.starts_with("http:") || text.starts_with("https:")
}

fn scheme_len(text: &str) -> usize {
    let is_word = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "+-".contains(c));
    match text.split_once(':') {
        Some((name, rest)) if is_word(name) && rest.starts_with('/') => {
            text.len() - rest.trim_start_matches('/').len()
        }
        _ => 0,
    }
}

/// Where the value of the first secret parameter starts, allowing for misspelt and encoded names.
fn secret_value(text: &str) -> Option<usize> {
    text.match_indices('=').find_map(|(at, _)| {
        let mut words = text[..at].trim_end().rsplit(['?', '&', ';', '/', '=', ' ', '\t', '\n']);
        let name = words.next()?.to_lowercase();
        let signs = ["pas", "word", "pw", "token", "secret", "scram", "%"];
        (signs.iter().any(|sign| name.contains(sign)) && !name.ends_with("file")).then_some(at + 1)
    })
}

/// Everything before the last `@` is a login. A user name alone may be a token, except a database's.
fn masked_login(scheme: &str, rest: &str) -> String {
    let is_database = matches!(scheme, "postgres://" | "postgresql://" | "mysql://" | "mariadb://");
    match rest.rsplit_once('@') {
        Some((login, host)) => match login.split_once(':') {
            Some((user, _)) if is_database || !user.contains('@') => format!("{user}:***@{host}"),
            None if is_database && !login.contains(['/', '?', '=']) => rest.to_owned(),
            _ => format!("***@{host}"),
        },
        // `user:password` with the host left out.
        None if is_database && has_invalid_port(rest) => "***".to_owned(),
        None => rest.to_owned(),
    }
}

fn has_invalid_port(rest: &str) -> bool {
    let hosts = rest.split(['/', '?']).next().unwrap_or_default().split(',');
    hosts
        .filter_map(|host| if host.starts_with('[') { None } else { host.split_once(':') })
        .any(|(_, port)| port.parse::<u16>().is_err())
}

#[cfg(test)]
mod tests {
    use super::masked;

    #[test]
    fn passwords_are_masked_in_any_position() {
        for (url, shown) in [
            ("postgres://u:secret@h:5432/d", "postgres://u:***@h:5432/d"),
            ("postgres://u:se/c@ret@h/d", "postgres://u:***@h/d"),
            ("postgres:/u:secret@h/d", "postgres:/u:***@h/d"),
            ("postgres//u:secret@h/d", "postgres//u:***@h/d"),
            ("postgres://u@h/d", "postgres://u@h/d"),
            ("postgres://h:1,[::1]:2/d?passfile=p", "postgres://h:1,[::1]:2/d?passfile=p"),
            ("postgres://h/d?password=se@cret", "postgres://h/d?password=***"),
            ("postgres://h/d?user=u&password=secret&x=1", "postgres://h/d?user=u&password=***"),
            ("mysql://u@h:3306/d", "mysql://u@h:3306/d"),
            ("mariadb://u:secret@h/d", "mariadb://u:***@h/d"),
            ("mysql://u:secret", "mysql://***"),
            ("nats://secret@h:4222/S", "nats://***@h:4222/S"),
            ("nats://secret@a:1,nats://secret@b:2/S", "nats://***@b:2/S"),
            ("host=h password=secret dbname=d", "host=h password=***"),
            ("sqlite:shop.db", "sqlite:shop.db"),
            ("https://u:secret@h/a?secret", "https://h/***05d0eb"),
            ("https://h/hooks/secret", "https://h/***a04b11"),
            ("https:u:secret@h", "***"),
        ] {
            assert_eq!(masked(url), shown);
            assert!(!masked(url).contains("secret"), "{url}");
        }
    }

    #[test]
    #[cfg(feature = "postgres")]
    fn no_part_of_an_unescaped_password_is_shown_by_the_mask_or_the_store() {
        use sendoff_stores::postgres::{PostgresOptions, PostgresStore};
        let signs = ["", "@", ":", "/", "?", "&", "=", " ", "'", "\\", ";", ",", "://", "?pwd="];
        for format in [
            "postgres://u:{}@h:1/d",
            "postgres://u@azure:{}@h/d",
            "postgres://h:1/d?password={}",
            "postgres://u@h/d?pass%77ord={}&sslmode=disable",
            "postgres://h:1/d&password={}",
            "postgres://h:1/d?pwd={}",
            "postgres:u:{}@h/d",
            "jdbc:postgresql://h:1/d?user=u&password={}",
            "u:{}@h/d",
            "host=h password={} dbname=d",
            "host=h password = '{}'",
            "host=h user= password={}",
            "host=h;password={}",
            "Host=h;Pwd={};Database=d",
        ] {
            for (a, b) in signs.iter().flat_map(|a| signs.map(|b| (a, b))) {
                let text = format.replace("{}", &format!("hush{a}hush{b}hush"));
                let store = PostgresStore::new(&text, PostgresOptions::default());
                let shown = format!("{} {store:?}", masked(&text));
                assert!(!shown.contains("hush"), "{text}: {shown}");
            }
        }
    }
}
