//! Turns a JDBC URL into an ordinary one. Each driver has its own rules for TLS parameters in combination.
//!
//! `jdbc_tls` in `clients/vectors.json` compares these rules with the drivers.

const DATABASES: [&str; 3] = ["postgresql", "mysql", "mariadb"];

/// The words around the database's name select a wrapper or a failover mode, as in `jdbc:p6spy:mysql:` and
/// `jdbc:mariadb:sequential:`. The store needs neither, since it finds the primary among the hosts itself.
pub(super) fn to_url(url: &str) -> Option<String> {
    if let Some(database) = url.strip_prefix("jdbc:postgresql:")
        && database.starts_with(char::is_alphanumeric)
        && !database.split('?').next()?.contains([':', '/', '@'])
    {
        return to_url(&format!("jdbc:postgresql://localhost/{database}"));
    }

    let (schemes, rest) = url.strip_prefix("jdbc:")?.split_once("://")?;
    // With Testcontainers, the host in the URL is only a placeholder.
    let mut words = schemes.split(':').take_while(|word| *word != "tc");
    let database = words.find(|word| DATABASES.contains(word))?;
    let rest = super::hosts::with_plain_addresses(rest);
    let Some((address, query)) = rest.split_once('?').filter(|(address, _)| address.contains('/'))
    else {
        return Some(format!("{database}://{rest}"));
    };

    let mut query = Query(query.replace('@', "%40").split('&').map(str::to_owned).collect());
    // MariaDB's driver decodes nothing.
    if database != "mariadb" && query.get("password").is_some_and(|text| text.contains('+')) {
        tracing::warn!(
            "Sendoff reads a + in the password as a plus sign, but the JDBC driver reads it as a \
             space; write %2B or %20"
        );
    }

    match database {
        "postgresql" => follow_pgjdbc(&mut query),
        // With this option, MariaDB's driver takes the URL.
        "mysql" if query.get("permitMysqlScheme").is_none() => follow_connector_j(&mut query),
        _ => follow_mariadb(&mut query),
    }
    Some(format!("{database}://{address}?{}", query.0.join("&")))
}

/// `sslmode` overrides `ssl`. The driver's own socket factories become the modes that check as much.
/// Any other factory stays, and is refused.
fn follow_pgjdbc(query: &mut Query) {
    let factory = query.get("sslfactory").and_then(|name| name.strip_prefix("org.postgresql.ssl."));
    let uses_jvm_roots = factory == Some("DefaultJavaSSLFactory");
    let trusts_all = factory == Some("NonValidatingFactory");
    if uses_jvm_roots || trusts_all || factory == Some("LibPQFactory") {
        query.remove(&["sslfactory"]);
    }

    // To this driver, `ssl=false` is the default mode, `prefer`.
    if query.get("sslmode").is_some() || query.is("ssl", "false") {
        query.remove(&["ssl"]);
    } else if query.is_on("ssl") {
        query.remove(&["ssl"]);
        query.set("sslmode", if trusts_all { "require" } else { "verify-full" });
    }
    if uses_jvm_roots && !query.is("sslmode", "disable") {
        query.set("sslmode", "verify-full");
    }

    // With a root file, libpq would check the certificate even in this mode.
    if query.is("sslmode", "require") && !query.is("sslrootcert", "system") {
        ignore_roots(query, "sslrootcert");
    }

    for pair in query.0.iter_mut().filter(|pair| pair.starts_with("options=")) {
        *pair = pair.replace('+', "%20");
    }
}

/// `sslMode` overrides the three older parameters, and `useSSL=false` overrides the other two.
fn follow_connector_j(query: &mut Query) {
    if query.get("sslMode").is_some() {
        query.remove(&["useSSL", "requireSSL", "verifyServerCertificate"]);
    } else if query.is("useSSL", "false") {
        query.remove(&["requireSSL", "verifyServerCertificate"]);
    }
}

/// `useSsl` overrides `sslMode`. It checks the certificate and the host name, unless an option relaxes it.
fn follow_mariadb(query: &mut Query) {
    const TRUST: &str = "trustServerCertificate";
    const ANY_HOST: &str = "disableSslHostnameVerification";

    if query.is_on("useSsl") {
        let mode = match (query.is_on(TRUST), query.is_on(ANY_HOST)) {
            (true, _) => "trust",
            (false, true) => "verify-ca",
            (false, false) => "verify-full",
        };
        query.set("sslMode", mode);
    }
    if query.get("sslMode").is_some() {
        query.remove(&["useSsl"]);
    }

    query.remove(&[TRUST, ANY_HOST]);
    if query.is("sslMode", "trust") {
        ignore_roots(query, "serverSslCert");
    }
}

fn ignore_roots(query: &mut Query, parameter: &str) {
    if query.get(parameter).is_some() {
        query.remove(&[parameter]);
        tracing::warn!(
            "{parameter} is ignored, because the JDBC driver checks no certificate in this mode; \
             use the mode verify-ca or verify-full"
        );
    }
}

/// A URL's parameters as they are written. Names are compared without regard to case.
struct Query(Vec<String>);

impl Query {
    /// The last value, which is the one that the drivers use.
    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().rev().find_map(|pair| value_of(pair, name))
    }

    fn is(&self, name: &str, value: &str) -> bool {
        self.get(name).is_some_and(|found| found.eq_ignore_ascii_case(value))
    }

    fn is_on(&self, name: &str) -> bool {
        ["", "1", "true"].iter().any(|value| self.is(name, value))
    }

    fn remove(&mut self, names: &[&str]) {
        self.0.retain(|pair| names.iter().all(|name| value_of(pair, name).is_none()));
    }

    fn set(&mut self, name: &str, value: &str) {
        self.remove(&[name]);
        self.0.push(format!("{name}={value}"));
    }
}

fn value_of<'a>(pair: &'a str, name: &str) -> Option<&'a str> {
    let (written, value) = pair.split_once('=').unwrap_or((pair, ""));
    written.eq_ignore_ascii_case(name).then_some(value)
}
