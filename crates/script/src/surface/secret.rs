//! `native.secret`, and what a call's placeholders stand for.

use mlua::Lua;

use super::Binder;
use crate::failure::{Code, HostError};
use crate::request::Login;
use crate::secret::{self, Reference};
use crate::tenant::Tenant;

/// Maximum distinct logins in one call.
const LOGINS_MAX: usize = 16;

/// Kept in the VM from the call's first placeholder on.
struct Placeholders {
    nonce: String,
    logins: Vec<Login>,
}

pub(super) fn bind(binder: &Binder<'_>) -> mlua::Result<()> {
    binder.function("secret", |lua, draft, arguments| {
        let name = arguments.text(0, "the name")?;
        let known = draft.tenant.secrets.get(&name);
        known.map_err(|why| HostError::new(Code::Denied, format!("secret: {why}")))?;
        Ok(Reference::Secret(name).placeholder(&ensure_nonce(lua)))
    })
}

/// Returns the call's nonce, which is empty until it has a placeholder.
pub(super) fn nonce(lua: &Lua) -> String {
    lua.app_data_ref::<Placeholders>().map(|all| all.nonce.clone()).unwrap_or_default()
}

fn ensure_nonce(lua: &Lua) -> String {
    if nonce(lua).is_empty() {
        lua.set_app_data(Placeholders { nonce: secret::new_nonce(), logins: Vec::new() });
    }
    nonce(lua)
}

/// Returns the placeholder for a login's token.
pub(super) fn add_login(lua: &Lua, login: Login) -> Result<String, HostError> {
    let nonce = ensure_nonce(lua);
    let too_many = || HostError::invalid(format!("a call can have {LOGINS_MAX} different logins"));
    let mut all = lua.app_data_mut::<Placeholders>().ok_or_else(too_many)?;
    let index = all.logins.iter().position(|known| *known == login).unwrap_or(all.logins.len());
    if index == LOGINS_MAX {
        return Err(too_many());
    }
    if index == all.logins.len() {
        all.logins.push(login);
    }
    Ok(Reference::Login((index + 1).to_string()).placeholder(&nonce))
}

pub(super) fn login(lua: &Lua, number: &str) -> Option<Login> {
    let index = number.parse::<usize>().ok()?.checked_sub(1)?;
    lua.app_data_ref::<Placeholders>()?.logins.get(index).cloned()
}

/// Replaces placeholders with secrets, for a function whose result does not reveal its input.
pub(super) fn reveal(lua: &Lua, tenant: &Tenant, text: &[u8]) -> Result<Vec<u8>, HostError> {
    let revealed = secret::expand(text, &nonce(lua), |reference| match reference {
        Reference::Secret(name) => tenant.secrets.get(&name).map(str::to_owned),
        Reference::Login(_) => Err("a login's token is known only when a request is sent".into()),
    });
    revealed.map(std::borrow::Cow::into_owned).map_err(HostError::invalid)
}

/// Refuses a placeholder, for a function that would make it unrecognisable.
pub(super) fn refuse(lua: &Lua, function: &str, text: &[u8]) -> Result<(), HostError> {
    let what = "a secret cannot be encoded; for Basic authentication use the option basic";
    secret::expand(text, &nonce(lua), |_| Err(what.to_owned()))
        .map(drop)
        .map_err(|why| HostError::invalid(format!("{function}: {why}")))
}
