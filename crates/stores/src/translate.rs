//! Translates the URLs of applications' drivers and ORMs.

mod hosts;
mod jdbc;
mod sqlite;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// A parameter with one of these in its name may protect or select the connection, so it is never dropped.
const ESSENTIAL: [&str; 13] = [
    "ssl", "tls", "mode", "cert", "crypt", "secur", "auth", "pass", "host", "sock", "role",
    "binding", "dsn",
];
/// Except for these.
const HARMLESS: [&str; 24] = [
    "sslresponsetimeout",
    "failovermode",
    "sockettimeout",
    "sqlmode",
    "defaultqueryexecmode",
    "plancachemode",
    "preferquerymode",
    "poolmode",
    "insecureauth",
    "authplugin",
    "ssldisabled",
    "timezone",
    "allownativepasswords",
    "allowoldpasswords",
    "readonlymode",
    "escapesyntaxcallmode",
    "hostrecheckseconds",
    "loadbalancehosts",
    "loadbalancehostremovalgraceperiod",
    "usecursorfetch",
    "usehostsinprivileges",
    "disconnectonexpiredpasswords",
    "oldmodenoprecisiontimestamp",
    "statementcachemode",
];

/// Weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tls {
    Off,
    Optional,
    Required,
    Authority,
    Identity,
}

const POSTGRES_MODES: [&str; 5] = ["disable", "prefer", "require", "verify-ca", "verify-full"];
const MYSQL_MODES: [&str; 5] =
    ["disabled", "preferred", "required", "verify_ca", "verify_identity"];

/// Returns the URL under which [`store_drivers`](crate::store_drivers) opens a connection string.
///
/// A string that a store takes as it is stays unchanged. Any other is [translated](translate_url).
#[must_use]
pub fn resolve_url(url: &str) -> String {
    if is_native(url) { url.to_owned() } else { translate_url(url) }
}

fn is_native(url: &str) -> bool {
    #[cfg(feature = "postgres")]
    if url.starts_with("postgres") || crate::postgres::is_key_value(url) {
        return crate::postgres::is_valid_url(url);
    }
    // SQLAlchemy's names for a URI and for memory, which are no paths in the root folder.
    if url.starts_with("sqlite:///file:") || url == "sqlite:///:memory:" {
        return false;
    }
    crate::store_drivers().driver(url).and_then(|driver| driver.check(url)).is_ok()
}

/// Translates a URL for another driver, such as node-postgres, Prisma, SQLAlchemy or JDBC, or a Go
/// driver's DSN, to one for [`store_drivers`](crate::store_drivers).
///
/// Parameters that only tune that driver are dropped. In a JDBC URL, TLS parameters override each other as they
/// do for its driver. Otherwise the strongest request for TLS applies. Other parameters that concern security
/// or the address stay, so that the store refuses those that it lacks.
#[must_use]
pub fn translate_url(url: &str) -> String {
    if let Some(file) = sqlite::to_url(url) {
        return file;
    }

    let converted = jdbc::to_url(url).or_else(|| from_pairs(url)).or_else(|| from_mysql_dsn(url));
    let url = converted.as_deref().unwrap_or(url);
    let (base, query) = url.split_once('?').unwrap_or((url, ""));
    let (scheme, rest) = base.split_once(':').unwrap_or_default();
    match scheme.split('+').next().unwrap_or_default() {
        "postgres" | "postgresql" | "postgis" | "pgsql" | "psql" | "timescale" | "timescalegis" => {
            let query = hosts::with_separate_ports(query);
            format!("postgres:{}{}", escape_login(rest), translate_query(&query, true))
        }
        "socket" => from_socket_url(rest, query).unwrap_or_else(|| url.to_owned()),
        "mysql" | "mysql2" | "mariadb" | "mysqlgis" | "mysql-connector" => {
            let (rest, query) = match hosts::split_mysql_socket(rest) {
                Some((rest, path)) => with_login(&rest, &format!("socket={path}&{query}")),
                None => with_login(rest, query),
            };
            format!("mysql:{rest}{}", translate_query(&query, false))
        }
        _ => url.to_owned(),
    }
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Unlike libpq, node-postgres and pgx end the login at the last `@` before the path.
fn escape_login(rest: &str) -> String {
    match rest.strip_prefix("//").and_then(|rest| rest.rsplit_once('@')) {
        Some((login, address)) if !login.contains('/') => {
            format!("//{}@{address}", login.replace('@', "%40"))
        }
        _ => rest.to_owned(),
    }
}

/// Reads node-postgres's `socket://user:password@/directory?db=name`.
fn from_socket_url(rest: &str, query: &str) -> Option<String> {
    let rest = escape_login(rest);
    let rest = rest.strip_prefix("//").unwrap_or(&rest);
    let (login, directory) = rest.split_at(rest.find('/')?);
    let is_valid = (login.is_empty() || login.ends_with('@')) && !directory.contains('@');
    let host = encode(&percent_decode_str(directory).decode_utf8_lossy());
    is_valid.then(|| format!("postgres://{login}{host}/{}", translate_query(query, true)))
}

/// Reads libpq's `host=... dbname=...`, to which pgx and GORM add their own parameters.
fn from_pairs(text: &str) -> Option<String> {
    #[cfg(feature = "postgres")]
    if crate::postgres::is_key_value(text) {
        // A later pair replaces an earlier one.
        let pairs = std::collections::BTreeMap::from_iter(crate::postgres::split_pairs(text).ok()?);
        let is_word =
            |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_.".contains(c));
        let query = pairs
            .iter()
            .map(|(name, value)| is_word(name).then(|| format!("{name}={}", encode(value))));
        return Some(format!("postgres://?{}", query.collect::<Option<Vec<_>>>()?.join("&")));
    }
    let _ = text;
    None
}

/// Reads `user:password@tcp(host:port)/database?parameters` as go-sql-driver does. Nothing in the login is escaped.
fn from_mysql_dsn(dsn: &str) -> Option<String> {
    let (start, path) = dsn.rsplit_once('/')?;
    let (login, network) = start.trim_start_matches("mysql://").rsplit_once('@')?;
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (database, query) = path.split_once('?').unwrap_or((path, ""));
    let (host, socket) = match network.strip_suffix(')').and_then(|text| text.split_once('(')) {
        Some(("tcp" | "tcp4" | "tcp6", host)) => (host, String::new()),
        Some(("unix", path)) => ("localhost", format!("socket={}&", encode(path))),
        None if ["", "tcp"].contains(&network) && !start.contains("://") => {
            ("127.0.0.1", String::new())
        }
        _ => return None,
    };
    // Go dials this machine if the address has only a port.
    let host = if host.starts_with(':') { format!("127.0.0.1{host}") } else { host.to_owned() };
    Some(format!("mysql://{}:{}@{host}/{database}?{socket}{query}", encode(user), encode(password)))
}

/// Moves JDBC's `user` and `password` from the query to before the host.
fn with_login(rest: &str, query: &str) -> (String, String) {
    let value = |name| query.rsplit('&').find_map(|pair| pair.strip_prefix(name));
    let (Some(user), Some(address)) = (value("user="), rest.strip_prefix("//")) else {
        return (rest.to_owned(), query.to_owned());
    };
    let [user, password] = [user, value("password=").unwrap_or_default()]
        .map(|text| encode(&percent_decode_str(text).decode_utf8_lossy()));
    let others = query
        .split('&')
        .filter(|pair| !pair.starts_with("user=") && !pair.starts_with("password="));
    (format!("//{user}:{password}@{address}"), Vec::from_iter(others).join("&"))
}

fn translate_query(query: &str, is_postgres: bool) -> String {
    let (mut kept, mut tls) = (Vec::new(), None);
    let has = |name| query.split('&').any(|pair| normalize(pair).starts_with(name));
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (written, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = normalize(written);
        if let Some(asked) = asks_for(&name, &normalize(value)) {
            tls = tls.max(Some(asked));
            continue;
        }
        let own = match name.as_str() {
            "database" | "db" | "pgdbname" => "dbname",
            "pghost" => "host",
            "pgport" => "port",
            "username" => "user",
            "user" | "port" => written,
            "channelbinding" => "channel_binding",
            "gssencmode" if value == "allow" => continue,
            "gssencmode" | "sslnegotiation" => &name,
            "enabledtlsprotocols" | "tlsversions" | "enabledsslprotocolsuites" => "tls-version",
            "serversslcert" => "ssl-ca",
            "localsocket" => "socket",
            // To Prisma, it is the server's certificate.
            "sslcert" if !["sslkey=", "sslrootcert=", "sslca="].into_iter().any(has) => {
                if is_postgres {
                    "sslrootcert"
                } else {
                    "ssl-ca"
                }
            }
            name if HARMLESS.contains(&name) => continue,
            _ if is_parameter(written, is_postgres)
                || ESSENTIAL.iter().any(|word| name.contains(word)) =>
            {
                written
            }
            // It may be part of a password, which must not pass for the address.
            _ if pair.contains('@') => return format!("?{query}"),
            name if resembles_address(name) => written,
            _ => continue,
        };
        kept.push(format!("{own}={value}"));
    }
    let has_roots = kept.iter().any(|pair| normalize(pair).starts_with("sslca"));
    let modes = if is_postgres { POSTGRES_MODES } else { MYSQL_MODES };
    let tls =
        tls.map(|tls| if has_roots && tls > Tls::Off { tls.max(Tls::Authority) } else { tls });
    kept.extend(tls.map(|tls| format!("sslmode={}", modes[tls as usize])));
    if kept.is_empty() { String::new() } else { format!("?{}", kept.join("&")) }
}

/// Dropping a mistyped address parameter, such as `dbnme`, would select the default server or database.
fn resembles_address(name: &str) -> bool {
    let address_names = ["dbname", "database", "host", "port", "service", "socket", "user"];
    address_names.iter().any(|known| strsim::osa_distance(known, name) <= 1)
}

fn normalize(text: &str) -> String {
    percent_decode_str(text)
        .decode_utf8_lossy()
        .replace(['-', '_', ' ', '+'], "")
        .to_ascii_lowercase()
}

/// Where drivers differ, this follows the strictest.
fn asks_for(name: &str, value: &str) -> Option<Tls> {
    Some(match (name, value) {
        ("ssl" | "sslmode" | "tls", _) => match value {
            "false" | "0" | "disable" | "disabled" => Tls::Off,
            "allow" | "prefer" | "preferred" => Tls::Optional,
            "require"
            | "required"
            | "trust"
            | "noverify"
            | "skipverify"
            | r#"{"rejectunauthorized":false}"# => Tls::Required,
            "verifyca" => Tls::Authority,
            "true"
            | "1"
            | "verifyfull"
            | "verifyidentity"
            | "{}"
            | r#"{"rejectunauthorized":true}"# => Tls::Identity,
            _ => return None,
        },
        ("sslaccept", "acceptinvalidcerts") | ("usessl" | "requiressl", "true" | "1") => {
            Tls::Required
        }
        ("sslverifycert" | "verifyservercertificate", "true" | "1") => Tls::Authority,
        ("sslaccept", "strict") | ("sslverifyidentity" | "sslcheckhostname", "true" | "1") => {
            Tls::Identity
        }
        (
            "usessl"
            | "requiressl"
            | "verifyservercertificate"
            | "sslverifycert"
            | "sslverifyidentity"
            | "sslcheckhostname",
            "false" | "0",
        ) => Tls::Optional,
        _ => return None,
    })
}

fn is_parameter(name: &str, is_postgres: bool) -> bool {
    #[cfg(feature = "postgres")]
    if is_postgres {
        return crate::postgres::is_parameter(name);
    }
    #[cfg(feature = "mysql")]
    if !is_postgres {
        return crate::mysql::is_parameter(name);
    }
    let _ = (name, is_postgres);
    false
}

#[cfg(all(test, feature = "mysql", feature = "postgres"))]
mod tests {
    use super::translate_url;

    fn check(url: &str) -> sendoff_core::Result<()> {
        crate::store_drivers().open(url, &Default::default()).map(drop)
    }

    #[tokio::test]
    async fn other_drivers_urls_are_accepted_with_their_tls() {
        for (scheme, query, expected) in [
            ("postgres", "sslmode=no-verify&supa=base-pooler.x", "sslmode=require"),
            (
                "postgres",
                "uselibpqcompat=true&sslmode=require&statement_timeout=5",
                "sslmode=require",
            ),
            ("postgres", "sslmode=verify-full&ssl=false", "sslmode=verify-full"),
            ("postgresql", "schema=shop&pgbouncer=true&socket_timeout=3", "pgbouncer=true"),
            ("postgresql", "sslmode=require&sslaccept=strict", "sslmode=verify-full"),
            (
                "postgresql+asyncpg",
                "ssl=require&prepared_statement_cache_size=0",
                "sslmode=require",
            ),
            ("jdbc:postgresql", "ssl=true&ApplicationName=shop", "sslmode=verify-full"),
            ("mysql", "connection_limit=5&sslaccept=strict", "sslmode=verify_identity"),
            (
                "mysql",
                "ssl=%7B%22rejectUnauthorized%22:true%7D&timezone=Z",
                "sslmode=verify_identity",
            ),
            ("mysql+pymysql", "unix_socket=/run/m&connect_timeout=3", "unix_socket=/run/m"),
            (
                "jdbc:postgresql",
                "channelBinding=require&gssEncMode=disable",
                "channel_binding=require&gssencmode=disable",
            ),
            (
                "jdbc:aws-wrapper:postgresql",
                "ApplicationName=a@b&options=-c+a%3Db",
                "options=-c%20a%3Db",
            ),
            (
                "jdbc:p6spy:postgresql",
                "ssl&sslfactory=org.postgresql.ssl.NonValidatingFactory",
                "sslmode=require",
            ),
            (
                "jdbc:postgresql",
                "sslmode=verify-full&sslfactory=org.postgresql.ssl.NonValidatingFactory",
                "sslmode=verify-full",
            ),
            (
                "jdbc:otel:postgresql",
                "sslmode=require&sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory",
                "sslmode=verify-full",
            ),
            ("jdbc:mysql:replication", "enabledTLSProtocols=TLSv1.3", "tls-version=TLSv1.3"),
            (
                "jdbc:mariadb:sequential",
                "tlsVersions=TLSv1.2,TLSv1.3",
                "tls-version=TLSv1.2,TLSv1.3",
            ),
            ("jdbc:mysql", "useSSL=true&serverTimezone=UTC", "sslmode=required"),
        ] {
            let url = translate_url(&format!("{scheme}://u:p@h/d?{query}"));
            assert_eq!(url.split_once("://u:p@h/d?").unwrap().1, expected);
            check(&url).unwrap();
        }
        for url in ["file:./shop.db?connection_limit=1", "sqlite+aiosqlite:///./shop.db"] {
            assert_eq!(translate_url(url), "sqlite:./shop.db");
        }
    }

    #[tokio::test]
    async fn other_drivers_logins_are_translated() {
        for (given, expected) in [
            ("postgres://u@a:p@b@h/d", "postgres://u%40a:p%40b@h/d"),
            ("socket://u:p@/run/pg?db=d&encoding=utf8", "postgres://u:p@%2Frun%2Fpg/?dbname=d"),
            ("socket:/run?user=u&port=1", "postgres://%2Frun/?user=u&port=1"),
            ("u:p@/:?@tcp(h:1)/d?parseTime=true&loc=A%2FB", "mysql://u:p%40%2F%3A%3F@h:1/d"),
            ("u@unix(/m)/d?allowNativePasswords=true", "mysql://u:@localhost/d?socket=%2Fm"),
            ("u:p@/d?tls=true", "mysql://u:p@127.0.0.1/d?sslmode=verify_identity"),
            ("mysql://u:p@tcp(h)/d", "mysql://u:p@h/d"),
            ("jdbc:mysql://h/d?user=a&user=u&password=p%26@", "mysql://u:p%26%40@h/d"),
            ("jdbc:mariadb://h/d?sslMode=trust&user=u", "mysql://u:@h/d?sslmode=required"),
            ("jdbc:postgresql://h/d?user=u&password=p", "postgres://h/d?user=u&password=p"),
            (
                "host=g host=h user=u password='p &' sslmode=require TimeZone=A/B search_path=s",
                "postgres://?host=h&password=p%20%26&user=u&sslmode=require",
            ),
        ] {
            assert_eq!(translate_url(given), expected);
            check(expected).unwrap();
        }
    }

    #[tokio::test]
    async fn what_cannot_be_translated_is_refused_without_the_password() {
        for scheme in ["postgres", "mysql"] {
            for query in [
                "sslfactory=com.example.Pinning",
                "sslidentity=a.p12",
                "slmode=require",
                "dbnme=shop",
                "dbName=shop",
                "prot=6543",
                "sslmode=verfy",
                "ssl=Amazon%20RDS",
                "tls=custom",
            ] {
                let error =
                    check(&translate_url(&format!("{scheme}://u:secret@h/d?{query}"))).unwrap_err();
                assert!(!error.to_string().contains("secret"), "{error}");
            }
            for password in ["se?cr=et", "se@cr/et"] {
                let unescaped = format!("{scheme}://u:{password}@h/d");
                assert_eq!(translate_url(&unescaped), unescaped);
            }
        }
    }
}
