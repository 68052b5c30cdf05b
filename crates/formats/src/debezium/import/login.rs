//! Imports the producer's SASL and TLS options as parameters of a Kafka URL. No secret is copied.

use super::draft::{CUSTOM, Draft};
use super::properties::Properties;
use crate::debezium::placeholder::placeholder;

type Parameters = Vec<(&'static str, String)>;

/// The value of `name="value"` in a JAAS entry.
fn jaas(entry: &str, name: &str) -> Option<String> {
    entry.match_indices(name).find_map(|(at, _)| {
        let is_whole = entry[..at].ends_with(char::is_whitespace);
        let rest = entry[at + name.len()..]
            .trim_start()
            .strip_prefix('=')
            .filter(|_| is_whole)?
            .trim_start();
        let value = match rest.strip_prefix(['"', '\'']) {
            Some(quoted) => quoted.split(['"', '\'']).next(),
            None => rest.split([' ', ';']).next(),
        };
        value.map(str::to_owned)
    })
}

/// Returns what precedes the hosts in the URL, or the option at fault and why.
pub(super) fn sasl(
    draft: &mut Draft,
    options: &mut Properties,
    parameters: &mut Parameters,
) -> Result<&'static str, (&'static str, &'static str)> {
    let sasl = options.take_prefixed("sasl.");
    let get = |name: &str| sasl.get(name).map_or("", String::as_str);
    let (mechanism, entry) = (get("mechanism").to_ascii_uppercase(), get("jaas.config"));
    let handler = get("login.callback.handler.class");
    let is_custom = !handler.is_empty()
        && !["org.apache.kafka.", "io.strimzi."].iter().any(|it| handler.starts_with(it));
    draft.require_value("producer.sasl.mechanism", get("mechanism"));
    match mechanism.as_str() {
        "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" => {
            parameters.push(("sasl.mechanism", mechanism));
            // Event Hubs has this fixed user name.
            let is_fixed = entry.contains("$ConnectionString");
            Ok(if is_fixed { "%24ConnectionString:PASSWORD@" } else { "USER:PASSWORD@" })
        }
        _ if mechanism == "AWS_MSK_IAM" || handler.starts_with("software.amazon.msk.") => {
            parameters.push(("sasl.mechanism", "AWS_MSK_IAM".to_owned()));
            parameters.extend(jaas(entry, "awsRoleArn").map(|arn| ("aws.role.arn", arn)));
            if let Some(profile) = jaas(entry, "awsProfileName") {
                draft.note(format!("Set AWS_PROFILE to {profile}."));
            }
            Ok("")
        }
        "OAUTHBEARER"
            if entry.contains(" extension_") || entry.contains("oauth.sasl.extension.") =>
        {
            Err((
                "sasl.jaas.config",
                "OAuth extensions are not supported: use an API key with PLAIN",
            ))
        }
        "OAUTHBEARER" if is_custom => Err(("sasl.login.callback.handler.class", CUSTOM)),
        "OAUTHBEARER" => {
            parameters.push(("sasl.mechanism", mechanism));
            for (parameter, option, names, needed) in OAUTH {
                let given = sasl.get(&format!("oauthbearer.{option}")).cloned();
                let value = given.or_else(|| names.iter().find_map(|name| jaas(entry, name)));
                parameters
                    .extend(value.or(needed.map(placeholder)).map(|value| (parameter, value)));
            }
            draft.note("The OAuth client secret was not copied: set SENDOFF_KAFKA_CLIENT_SECRET.");
            Ok("")
        }
        _ => Err((
            "sasl.mechanism",
            "must be PLAIN, SCRAM, OAUTHBEARER or AWS_MSK_IAM; Kerberos, its default, is not supported",
        )),
    }
}

/// The URL's parameter, Kafka's option, the JAAS options, and a placeholder if it is required.
type OAuthParameter = (&'static str, &'static str, &'static [&'static str], Option<&'static str>);
const OAUTH: [OAuthParameter; 5] = [
    (
        "sasl.oauthbearer.token.endpoint.url",
        "token.endpoint.url",
        &["oauth.token.endpoint.uri"],
        Some("TOKEN_URL"),
    ),
    (
        "sasl.oauthbearer.client.id",
        "client.credentials.client.id",
        &["clientId", "oauth.client.id"],
        Some("CLIENT_ID"),
    ),
    ("sasl.oauthbearer.scope", "scope", &["scope", "oauth.scope"], None),
    ("sasl.oauthbearer.audience", "audience", &["oauth.audience"], None),
    ("sasl.oauthbearer.header.urlencode", "header.urlencode", &[], None),
];

pub(super) fn tls(draft: &mut Draft, options: &mut Properties, parameters: &mut Parameters) {
    for (store, files) in [("truststore", &["ca"][..]), ("keystore", &["cert", "key"])] {
        let store = options.take_prefixed(&format!("ssl.{store}."));
        let is_pem = store.get("type").is_some_and(|it| it.eq_ignore_ascii_case("PEM"));
        for file in files.iter().filter(|_| !store.is_empty()) {
            let path = store.get("location").filter(|_| is_pem).cloned().unwrap_or_else(|| {
                draft.note("Sendoff reads certificates and keys from PEM files: export them from the key stores.");
                placeholder(&format!("{}_PEM_FILE", file.to_ascii_uppercase()))
            });
            parameters.push((file, path));
        }
    }
    if options.0.remove("ssl.endpoint.identification.algorithm").is_some_and(|it| it.is_empty()) {
        parameters.push(("ssl.endpoint.identification.algorithm", "none".to_owned()));
    }
}
