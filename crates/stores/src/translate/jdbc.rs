//! Turns a JDBC URL into an ordinary one.

const DATABASES: [&str; 3] = ["postgresql", "mysql", "mariadb"];
const FACTORY: &str = "sslfactory=org.postgresql.ssl.";

/// The words around the database's name select a wrapper or a failover mode, as in `jdbc:p6spy:mysql:` and
/// `jdbc:mariadb:sequential:`. The store needs neither, since it finds the primary among the hosts itself.
pub(super) fn to_url(url: &str) -> Option<String> {
    let (schemes, rest) = url.strip_prefix("jdbc:")?.split_once("://")?;
    // With Testcontainers, the host in the URL is only a placeholder.
    let mut words = schemes.split(':').take_while(|word| *word != "tc");
    let database = words.find(|word| DATABASES.contains(word))?;
    let Some((address, query)) = rest.split_once('?').filter(|(address, _)| address.contains('/'))
    else {
        return Some(format!("{database}://{rest}"));
    };
    let mut query = query.replace('@', "%40");
    if database == "postgresql" {
        query = postgres_query(&query);
    }
    Some(format!("{database}://{address}?{query}"))
}

/// Replaces pgJDBC's own socket factories by the modes that check as much. Any other factory stays, and is refused.
fn postgres_query(query: &str) -> String {
    let has = |pair: &str| query.split('&').any(|one| one == pair);
    let validates = !has(&format!("{FACTORY}NonValidatingFactory"));
    let pairs = query.split('&').filter_map(|pair| {
        Some(match (pair, pair.strip_prefix(FACTORY)) {
            (_, Some("DefaultJavaSSLFactory")) if !has("sslmode=disable") => {
                "sslmode=verify-full".to_owned()
            }
            (_, Some("DefaultJavaSSLFactory" | "NonValidatingFactory" | "LibPQFactory")) => {
                return None;
            }
            ("ssl" | "ssl=" | "ssl=true", _) if validates => "sslmode=verify-full".to_owned(),
            ("ssl" | "ssl=" | "ssl=true", _) => "sslmode=require".to_owned(),
            _ if pair.starts_with("options=") => pair.replace('+', "%20"),
            _ => pair.to_owned(),
        })
    });
    Vec::from_iter(pairs).join("&")
}
