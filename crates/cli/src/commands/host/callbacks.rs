//! `[tenant.NAME.callbacks]`: the credentials that each callback accepts.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use sendoff_script::{Request, Signature, check_name};
use sendoff_server::{CallbackAuth, Tenants};
use serde::Deserialize;

use super::secrets::SecretSources;

/// By script name, or `*` for the tenant's other scripts.
#[derive(Debug, Default, Deserialize)]
#[serde(transparent)]
pub(super) struct Callbacks(BTreeMap<String, Callback>);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Callback {
    secret: Names,
    signature: Option<Signature>,
    basic: Option<String>,
    query: Option<String>,
    header: Option<String>,
    methods: Option<Vec<String>>,
}

/// `Debug` hides them, in case a value was written in place of a name.
#[derive(Deserialize)]
#[serde(untagged, expecting = "secret must be the name of a secret, or a list of names")]
enum Names {
    One(String),
    Many(Vec<String>),
}

impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} secrets", self.all().len())
    }
}

impl Names {
    fn all(&self) -> &[String] {
        match self {
            Self::One(name) => std::slice::from_ref(name),
            Self::Many(names) => names,
        }
    }
}

impl Callback {
    fn check(&self, secrets: &SecretSources) -> Result<(), &'static str> {
        let others = [&self.basic, &self.query, &self.header].into_iter().flatten().count();
        if others + usize::from(self.signature.is_some()) != 1 {
            return Err("set exactly one of signature, basic, query and header");
        }
        let (names, is_known) =
            (self.secret.all(), |name: &String| secrets.names().any(|n| n == name));
        if names.is_empty() || !names.iter().all(is_known) {
            return Err("secret must name entries of the tenant's secrets");
        }
        Ok(())
    }

    fn auth(&self, secrets: &[String]) -> sendoff_core::Result<CallbackAuth> {
        let auth = match (&self.signature, &self.basic, &self.query) {
            (Some(signature), _, _) => CallbackAuth::signature(signature.clone(), secrets),
            (_, Some(user), _) => CallbackAuth::basic(user, secrets),
            (_, _, Some(parameter)) => CallbackAuth::query(parameter, secrets),
            _ => CallbackAuth::header(self.header.as_deref().unwrap_or_default(), secrets),
        }?;
        match &self.methods {
            Some(methods) => auth.methods(methods),
            None => Ok(auth),
        }
    }
}

impl Callbacks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn check(&self, secrets: &SecretSources) -> Result<(), String> {
        for (script, callback) in &self.0 {
            if script != Tenants::EVERY_SCRIPT {
                check_name("script", script).map_err(|e| format!("callbacks.{script}: {e}"))?;
            }
            callback.check(secrets).map_err(|why| format!("callbacks.{script}: {why}"))?;
        }
        Ok(())
    }

    /// Removes the credentials that a host would hide from the script. Reads no secret.
    pub(super) fn strip(&self, request: &mut Request) {
        let callback = self.0.get(&request.name).or_else(|| self.0.get(Tenants::EVERY_SCRIPT));
        // Every scheme accepts this as a secret.
        if let Some(Ok(auth)) = callback.map(|callback| callback.auth(&["A".repeat(32)])) {
            auth.strip(request);
        }
    }

    /// Reads the callbacks' secrets and adds the callbacks to `tenants`.
    pub(super) fn add_to(
        &self,
        mut tenants: Tenants,
        tenant: &str,
        secrets: &SecretSources,
        folder: &Path,
    ) -> Result<Tenants, String> {
        for (script, callback) in &self.0 {
            let values = callback.secret.all().iter().map(|name| secrets.read(name, folder));
            let auth = callback.auth(&values.collect::<Result<Vec<_>, _>>()?);
            let auth = auth.map_err(|error| format!("callbacks.{script}: {error}"))?;
            tenants = tenants.callback(tenant, script, auth);
        }
        Ok(tenants)
    }
}
