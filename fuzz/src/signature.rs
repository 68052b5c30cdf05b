//! The signature header of a script's callback.

use std::collections::BTreeMap;

use sendoff_core::time::Timestamp;
use sendoff_script::Signature;

use crate::{SECRET, Target, assert_no_secret, lines};

/// A signature header, then a timestamp. Nothing verifies without the secret.
pub(crate) const SIGNATURE: Target = Target {
    name: "signature",
    run: signature,
    seeds: &[
        b"t=0,v1=00ff,v1=,v0=1\n0",
        b"v1,AAAA v1,/w==\n-9223372036854775808",
        b"sha256=00; v0=\xc3\xa9",
    ],
};

fn signature(data: &[u8]) {
    let mut lines = lines(data);
    let (value, time) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    for preset in ["github", "shopify", "slack", "stripe", "standard-webhooks"] {
        let signature = Signature::try_from(serde_json::Value::from(preset))
            .unwrap_or_else(|error| panic!("{preset}: {error}"));
        let headers = [
            (signature.header(), value),
            ("webhook-timestamp", time),
            ("x-slack-request-timestamp", time),
        ];
        let headers =
            BTreeMap::from(headers.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let secrets = ["c2VjcmV0".to_owned(), SECRET.to_owned()];
        match signature.verify(&secrets, &headers, b"body", Timestamp::UNIX_EPOCH) {
            Ok(()) => panic!("{preset} accepted {value:?}"),
            Err(error) => assert_no_secret(&error, &error.to_string()),
        }
    }
}
