//! `native.crypto`. A secret's placeholder counts as its value.

use hmac::digest::KeyInit;
use hmac::{Hmac, Mac};
use mlua::Lua;
use sha2::{Digest, Sha256};

use super::secret::reveal;
use super::{Arguments, Binder};
use crate::secret::same;
use crate::value::Halt;

pub(super) fn bind(binder: &Binder<'_>) -> mlua::Result<()> {
    binder.function("crypto.sha256", |lua, draft, arguments| {
        let digest = Sha256::digest(reveal(lua, &draft.tenant, &arguments.bytes(0, "the data")?)?);
        written(lua, arguments, 1, &digest)
    })?;
    binder.function("crypto.hmac_sha256", |lua, draft, arguments| {
        let key = reveal(lua, &draft.tenant, &arguments.bytes(0, "the key")?)?;
        let data = reveal(lua, &draft.tenant, &arguments.bytes(1, "the data")?)?;
        // HMAC accepts keys of any length.
        let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(&key) else {
            return Err(crate::failure::HostError::invalid("crypto.hmac_sha256: the key").into());
        };
        mac.update(&data);
        written(lua, arguments, 2, &mac.finalize().into_bytes())
    })?;
    binder.function("crypto.equal", |lua, draft, arguments| {
        let one = reveal(lua, &draft.tenant, &arguments.bytes(0, "the first argument")?)?;
        let other = reveal(lua, &draft.tenant, &arguments.bytes(1, "the second argument")?)?;
        Ok(same(&one, &other))
    })
}

/// Returns a digest as hex, or as bytes with the `raw` option.
fn written(
    lua: &Lua,
    arguments: &Arguments,
    position: usize,
    digest: &[u8],
) -> Result<mlua::LuaString, Halt> {
    let options = arguments.options(position, &["raw"])?;
    if options.flag("raw")? == Some(true) {
        return Ok(lua.create_string(digest)?);
    }
    let digits = hex::encode(digest);
    Ok(lua.create_string(digits)?)
}
