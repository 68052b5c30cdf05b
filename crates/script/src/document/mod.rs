//! Converts between Luau values and CSV or XML.
//!
//! Errors about a document give its line and never quote it. All work is done under a [`Meter`].

mod charset;
pub(crate) mod csv;
mod meter;
mod text;
pub(crate) mod xml;

pub(crate) use charset::Charset;
pub(crate) use meter::Meter;

use mlua::{Lua, LuaOptions, LuaString, StdLib};

use crate::failure::{Code, ScriptError};
use crate::value::Halt;

/// Decodes CSV as a script would, then encodes it with commas and quotes. For fuzzing.
///
/// # Errors
/// A script could not read the document.
pub fn csv_again(bytes: &[u8], header: bool) -> Result<Vec<u8>, ScriptError> {
    again(|meter| {
        let (rows, info) = csv::read(meter, bytes, &csv::Reading { header, ..Default::default() })?;
        let columns = header.then(|| info.raw_get("columns")).transpose()?;
        let options = csv::Writing { header, columns, quote_all: true, ..Default::default() };
        csv::write(meter, &rows, &options)
    })
}

/// Decodes XML as a script would, then encodes it again. For fuzzing.
///
/// # Errors
/// A script could not read the document.
pub fn xml_again(bytes: &[u8]) -> Result<Vec<u8>, ScriptError> {
    again(|meter| {
        let root = xml::read(meter, bytes, xml::detect(bytes)?.0)?;
        xml::write(meter, &root, &xml::Writing::default())
    })
}

fn again(work: impl FnOnce(&Meter<'_>) -> Result<LuaString, Halt>) -> Result<Vec<u8>, ScriptError> {
    let run = || -> Result<Vec<u8>, Halt> {
        let lua = Lua::new_with(StdLib::NONE, LuaOptions::new())?;
        crate::value::prepare(&lua)?;
        let document = Meter::run(&lua, "document", work)?;
        Ok(document.as_bytes().to_vec())
    };
    run().map_err(|halt| match halt {
        Halt::Host(error) => ScriptError::new(error.code, "", "", error.message),
        Halt::Vm(error) => ScriptError::new(Code::Raised, "", "", error.to_string()),
    })
}
