//! `native.bucket.<Name>`. The prelude puts the bucket's name before the arguments.

use bytes::Bytes;

use super::Binder;

pub(super) fn bind(binder: &Binder<'_>) -> mlua::Result<()> {
    binder.function("bucket.get", |lua, draft, arguments| {
        let (name, key) = (arguments.text(0, "the bucket")?, arguments.text(1, "the key")?);
        arguments.no_options(2)?;
        draft.guard.charge("bucket.get", 1)?;
        let data = draft.object(&name, &key)?;
        Ok(data.map(|data| lua.create_string(&data)).transpose()?)
    })?;
    binder.function("bucket.exists", |_, draft, arguments| {
        let (name, key) = (arguments.text(0, "the bucket")?, arguments.text(1, "the key")?);
        arguments.no_options(2)?;
        draft.guard.charge("bucket.exists", 1)?;
        Ok(draft.has_object(&name, &key)?)
    })?;
    binder.function("bucket.put", |_, draft, arguments| {
        let (name, key) = (arguments.text(0, "the bucket")?, arguments.text(1, "the key")?);
        let data = arguments.bytes(2, "the data")?;
        let is_last = arguments.trailing_options(3, &["last"])?.flag("last")? == Some(true);
        draft.guard.charge("bucket.put", 1)?;
        draft.put_object(&name, &key, Bytes::from(data), is_last)?;
        Ok(())
    })?;
    binder.function("bucket.delete", |_, draft, arguments| {
        let (name, key) = (arguments.text(0, "the bucket")?, arguments.text(1, "the key")?);
        let etag = arguments.trailing_options(2, &["etag"])?.text("etag")?;
        draft.guard.charge("bucket.delete", 1)?;
        draft.delete_object(&name, &key, etag.as_deref())?;
        Ok(())
    })?;
    binder.function("bucket.list", |lua, draft, arguments| {
        let name = arguments.text(0, "the bucket")?;
        let prefix = arguments.optional_text(1, "the prefix")?.unwrap_or_default();
        let options = arguments.options(2, &["limit", "after"])?;
        let limit = options.whole("limit", 1, 1_000)?.unwrap_or(1_000);
        let after = options.text("after")?;
        draft.guard.charge("bucket.list", 1)?;
        let limit = usize::try_from(limit).unwrap_or(1_000);
        let (keys, next) = draft.object_keys(&name, &prefix, after.as_deref(), limit)?;
        Ok((lua.create_sequence_from(keys)?, next))
    })
}
