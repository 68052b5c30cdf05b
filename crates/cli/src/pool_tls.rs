//! Makes a store check its server's certificate at least as strictly as the application's pool does.

use sendoff_stores::resolve_url;

/// Weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Optional,
    Required,
    Authority,
    Identity,
}

impl Level {
    /// Reads PostgreSQL's and MySQL's names.
    fn of_mode(mode: &str) -> Self {
        match normalize(mode).as_str() {
            "require" | "required" => Self::Required,
            "verifyca" => Self::Authority,
            "verifyfull" | "verifyidentity" => Self::Identity,
            _ => Self::Optional,
        }
    }

    fn mode(self, is_postgres: bool) -> &'static str {
        match (self, is_postgres) {
            (Self::Optional, true) => "prefer",
            (Self::Optional, false) => "preferred",
            (Self::Required, true) => "require",
            (Self::Required, false) => "required",
            (Self::Authority, true) => "verify-ca",
            (Self::Authority, false) => "verify_ca",
            (Self::Identity, true) => "verify-full",
            (Self::Identity, false) => "verify_identity",
        }
    }
}

const ROOTS: [&str; 3] = ["sslrootcert", "sslca", "sslcapath"];
const REVOCATIONS: [&str; 3] = ["sslcrl", "sslcrldir", "sslcrlpath"];
const SOCKETS: [&str; 3] = ["socket", "unixsocket", "socketpath"];

/// Returns the store's URL with the pool's TLS, if a client has described a pool that is stricter.
pub(crate) fn raised(store: &str) -> Option<String> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let pool = variable("SENDOFF_POOL_URL").map(|url| resolve_url(&url));
    let pool_mode = variable("SENDOFF_POOL_TLS");
    let default_mode = variable("PGSSLMODE");

    let url = raise(store, pool.as_deref(), pool_mode.as_deref(), default_mode.as_deref())?;
    tracing::info!(
        event = "stricter_tls",
        "the store's URL asks for weaker TLS than the application's pool, so the pool's applies"
    );
    Some(url)
}

/// `pool_mode` describes a pool that has no URL, and `default_mode` is libpq's.
fn raise(
    store: &str,
    pool: Option<&str>,
    pool_mode: Option<&str>,
    default_mode: Option<&str>,
) -> Option<String> {
    let store = Address::read(store)?;
    let pool = pool.and_then(Address::read).filter(|pool| pool.is_postgres == store.is_postgres);

    let of_url = pool.as_ref().map(|pool| pool.level(default_mode));
    let level = of_url.max(pool_mode.map(Level::of_mode))?;
    // MySQL refuses to verify on a socket, which has no certificate.
    if level <= store.level(default_mode) || store.has_any(&SOCKETS) {
        return None;
    }

    // A later parameter replaces an earlier one.
    let mut added = vec![format!("sslmode={}", level.mode(store.is_postgres))];
    if let Some(pool) = pool.filter(|_| !store.has_any(&ROOTS)) {
        let trust = pool.parameters().filter(|(name, _)| {
            ROOTS.iter().chain(&REVOCATIONS).any(|known| *known == normalize(name))
        });
        added.extend(trust.map(|(name, value)| format!("{name}={value}")));
    }

    let url = store.url.trim_end_matches(['?', '&']);
    let separator = if url.contains('?') { '&' } else { '?' };
    Some(format!("{url}{separator}{}", added.join("&")))
}

/// The URL of a PostgreSQL or MySQL server.
struct Address {
    url: String,
    is_postgres: bool,
}

impl Address {
    fn read(text: &str) -> Option<Self> {
        // The translation turns libpq's `host=... dbname=...` into a URL.
        let url = if text.contains("://") {
            text.to_owned()
        } else {
            sendoff_stores::translate_url(text)
        };

        let is_postgres = match url.split_once("://")?.0 {
            "postgres" | "postgresql" => true,
            "mysql" | "mariadb" => false,
            _ => return None,
        };
        Some(Self { url, is_postgres })
    }

    fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        let query = self.url.split_once('?').map_or("", |(_, query)| query);
        query.split('&').filter_map(|pair| pair.split_once('='))
    }

    fn get(&self, wanted: &str) -> Option<&str> {
        let matching = self.parameters().filter(|(name, _)| normalize(name) == wanted);
        matching.last().map(|(_, value)| value).filter(|value| !value.is_empty())
    }

    fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.get(name).is_some())
    }

    fn level(&self, default_mode: Option<&str>) -> Level {
        let of_flag = (self.get("ssl") == Some("true")).then_some("require");
        let mode = self.get("sslmode").or(of_flag).or(default_mode.filter(|_| self.is_postgres));
        let has_roots = self.has_any(&ROOTS);

        match mode.map(Level::of_mode) {
            _ if self.get("sslrootcert") == Some("system") => Level::Identity,
            Some(Level::Required) if has_roots => Level::Authority,
            Some(level) => level,
            None if has_roots && !self.is_postgres => Level::Identity,
            None => Level::Optional,
        }
    }
}

fn normalize(text: &str) -> String {
    text.replace(['-', '_'], "").to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::raise;

    #[test]
    fn a_weaker_store_gets_the_pools_mode_and_roots() {
        for (scheme, store, pool, added) in [
            ("postgres", "sslmode=require", "sslmode=verify-full", Some("sslmode=verify-full")),
            (
                "postgres",
                "ssl=true",
                "sslrootcert=system",
                Some("sslmode=verify-full&sslrootcert=system"),
            ),
            (
                "postgres",
                "user=u",
                "sslmode=require&sslrootcert=ca",
                Some("sslmode=verify-ca&sslrootcert=ca"),
            ),
            (
                "postgres",
                "sslrootcert=own",
                "sslmode=verify-ca&sslrootcert=ca",
                Some("sslmode=verify-ca"),
            ),
            ("postgres", "sslmode=verify-full", "sslmode=require", None),
            ("postgres", "sslmode=disable", "sslmode=prefer", None),
            (
                "mysql",
                "ssl-mode=REQUIRED",
                "ssl_ca=ca&ssl_key=k",
                Some("sslmode=verify_identity&ssl_ca=ca"),
            ),
            ("mysql", "ssl-ca=own", "sslmode=verify_identity", None),
            ("mysql", "socket=/run/m", "sslmode=verify_identity", None),
        ] {
            let store = format!("{scheme}://direct/shop?{store}");
            let pool = format!("{scheme}://pooler/shop?{pool}");

            let expected = added.map(|added| format!("{store}&{added}"));
            assert_eq!(raise(&store, Some(&pool), None, None), expected);
        }
    }

    #[test]
    fn a_mode_may_come_from_the_environment() {
        let store = "postgres://db/shop";

        let raised = raise(store, None, Some("verify-full"), None);
        assert_eq!(raised.as_deref(), Some("postgres://db/shop?sslmode=verify-full"));
        assert_eq!(raise(store, None, Some("require"), Some("verify-full")), None);
        assert_eq!(raise("sqlite:shop.db", None, Some("require"), None), None);
    }
}
