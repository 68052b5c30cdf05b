//! `native.csv` and `native.xml`.

use mlua::{Lua, LuaString, Table, Value};

use super::{Arguments, Binder, Fields, secret};
use crate::document::{Charset, Meter, csv, xml};
use crate::value::Halt;

const CSV_DECODE: &[&str] = &[
    "columns",
    "delimiter",
    "encoding",
    "header",
    "quotes",
    "ragged",
    "required",
    "skip_lines",
    "trim",
];
/// `lines` has no effect. It lets the second result of `csv.decode` serve as the options.
const CSV_ENCODE: &[&str] = &[
    "bom",
    "columns",
    "delimiter",
    "encoding",
    "header",
    "line_ending",
    "lines",
    "quote_all",
    "spreadsheet",
];
const XML_ENCODE: &[&str] = &["declaration", "doctype", "encoding", "indent"];

/// The call's last warning about an encoding, which a loop over documents need not repeat.
struct Warned(String);

pub(super) fn bind(binder: &Binder<'_>) -> mlua::Result<()> {
    binder.function("csv.decode", |lua, _, arguments| {
        let options = csv_reading(arguments)?;
        with_document(lua, arguments, |meter, bytes| csv::read(meter, bytes, &options))
    })?;
    binder.function("csv.encode", |lua, _, arguments| {
        let (rows, options) = (table(arguments, 0, "the rows")?, csv_writing(arguments)?);
        written(lua, arguments, options.charset, |meter| csv::write(meter, &rows, &options))
    })?;
    binder.function("xml.decode", |lua, draft, arguments| {
        let charset = charset(arguments, &arguments.options(1, &["encoding"])?)?;
        with_document(lua, arguments, |meter, bytes| {
            let (charset, warning) =
                charset.map_or_else(|| xml::detect(bytes), |it| Ok((it, None)))?;
            if let Some(warning) = warning
                && lua.set_app_data(Warned(warning.clone())).is_none_or(|last| last.0 != warning)
            {
                draft.log("warn", &format!("xml.decode: {warning}"))?;
            }
            xml::read(meter, bytes, charset)
        })
    })?;
    binder.function("xml.encode", |lua, _, arguments| {
        let (root, options) = (table(arguments, 0, "the element")?, xml_writing(arguments)?);
        written(lua, arguments, options.charset, |meter| xml::write(meter, &root, &options))
    })?;
    binder.function("xml.find", |lua, _, arguments| {
        with_path(lua, arguments, |path, element| path.first(element))
    })?;
    binder.function("xml.find_all", |lua, _, arguments| {
        with_path(lua, arguments, |path, element| path.all(element))
    })?;
    binder.function("xml.text", |lua, _, arguments| {
        with_path(lua, arguments, |path, element| path.text(element))
    })
}

/// Refuses a secret in UTF-16, where a request would not find its placeholder.
fn written(
    lua: &Lua,
    arguments: &Arguments,
    charset: Charset,
    write: impl FnOnce(&Meter<'_>) -> Result<LuaString, Halt>,
) -> Result<LuaString, Halt> {
    let document = Meter::run(lua, arguments.function, write)?;
    if charset.is_utf16() && !secret::nonce(lua).is_empty() {
        let mut narrow = document.as_bytes().to_vec();
        narrow.retain(|byte| *byte != 0);
        secret::refuse(lua, arguments.function, &narrow)
            .map_err(|_| arguments.invalid("a secret cannot be encoded as UTF-16; use UTF-8"))?;
    }
    Ok(document)
}

/// Reads the first argument in place if it is a string, or from a metered copy if it is a buffer.
fn with_document<T>(
    lua: &Lua,
    arguments: &Arguments,
    read: impl FnOnce(&Meter<'_>, &[u8]) -> Result<T, Halt>,
) -> Result<T, Halt> {
    match arguments.value(0) {
        Value::String(text) => {
            Meter::run(lua, arguments.function, |meter| read(meter, &text.as_bytes()))
        }
        Value::Buffer(buffer) => Meter::run(lua, arguments.function, |meter| {
            meter.reserve(buffer.len())?;
            read(meter, &buffer.to_vec())
        }),
        other => Err(arguments.wrong("the document", "a string or a buffer", &other)),
    }
}

fn with_path<T>(
    lua: &Lua,
    arguments: &Arguments,
    search: impl FnOnce(&xml::Path<'_>, &Table) -> Result<T, Halt>,
) -> Result<T, Halt> {
    let element = match arguments.value(0) {
        // `find` returns an attribute as a string, and mixed content has strings among its children.
        text @ Value::String(_) => lua.create_table_from([("text", text)])?,
        _ => table(arguments, 0, "the element")?,
    };
    let path = arguments.optional_text(1, "the path")?;
    let path = path.filter(|_| !arguments.is_second_result(1)).unwrap_or_default();
    let prefixes = match arguments.value(2) {
        Value::Nil => None,
        _ => Some(table(arguments, 2, "the prefixes")?),
    };
    Meter::run(lua, arguments.function, |meter| {
        search(&xml::Path::parse(meter, &path, prefixes.as_ref())?, &element)
    })
}

fn csv_reading(arguments: &Arguments) -> Result<csv::Reading, Halt> {
    let options = arguments.options(1, CSV_DECODE)?;
    let reading = csv::Reading {
        charset: charset(arguments, &options)?.unwrap_or_default(),
        delimiter: delimiter(arguments, &options)?,
        skip_lines: options.whole("skip_lines", 0, 10_000)?.unwrap_or(0),
        header: options.flag("header")?.unwrap_or(true),
        columns: names(arguments, &options, "columns")?,
        required: names(arguments, &options, "required")?.unwrap_or_default(),
        quotes: options.flag("quotes")?,
        ragged: options.flag("ragged")?.unwrap_or(false),
        trim: options.flag("trim")?.unwrap_or(false),
    };
    if !reading.required.is_empty() && (!reading.header || reading.columns.is_some()) {
        return Err(arguments.invalid("required needs the names from the file's header"));
    }
    Ok(reading)
}

fn csv_writing(arguments: &Arguments) -> Result<csv::Writing, Halt> {
    let options = arguments.options(1, CSV_ENCODE)?;
    let columns = names(arguments, &options, "columns")?;
    let header = options.flag("header")?;
    if header == Some(true) && columns.is_none() {
        return Err(arguments.invalid("a header needs the columns option"));
    }
    Ok(csv::Writing {
        charset: writable_charset(arguments, &options)?,
        bom: options.flag("bom")?,
        delimiter: delimiter(arguments, &options)?,
        lf: match options.text("line_ending")?.as_deref() {
            None | Some("\r\n") => false,
            Some("\n") => true,
            Some(_) => return Err(arguments.invalid(r#"line_ending must be "\r\n" or "\n""#)),
        },
        header: header.unwrap_or(true),
        columns,
        quote_all: options.flag("quote_all")?.unwrap_or(false),
        spreadsheet: options.flag("spreadsheet")?.unwrap_or(false),
    })
}

fn xml_writing(arguments: &Arguments) -> Result<xml::Writing, Halt> {
    let options = arguments.options(1, XML_ENCODE)?;
    let wrong = || arguments.invalid("doctype must be a table with system and optionally public");
    let doctype = match options.value("doctype")? {
        Value::Nil => None,
        Value::Table(table) => {
            let ids = Fields::new(arguments.function, table, &["public", "system"])?;
            let system = ids.text("system")?.ok_or_else(wrong)?;
            Some(xml::Doctype { system, public: ids.text("public")? })
        }
        _ => return Err(wrong()),
    };
    Ok(xml::Writing {
        charset: writable_charset(arguments, &options)?,
        declaration: options.flag("declaration")?.unwrap_or(true),
        doctype,
        indent: options.whole("indent", 0, 8)?.map(|width| (0..width).map(|_| ' ').collect()),
    })
}

fn charset(arguments: &Arguments, options: &Fields) -> Result<Option<Charset>, Halt> {
    let what = "encoding must be a name such as utf-8, utf-16, iso-8859-1 or windows-1252";
    let named = |label: String| Charset::named(&label).ok_or_else(|| arguments.invalid(what));
    options.text("encoding")?.map(named).transpose()
}

fn writable_charset(arguments: &Arguments, options: &Fields) -> Result<Charset, Halt> {
    let what = "only UTF-8, UTF-16 and single-byte encodings can be written";
    let charset = charset(arguments, options)?.unwrap_or_default();
    if charset.is_writable() { Ok(charset) } else { Err(arguments.invalid(what)) }
}

fn delimiter(arguments: &Arguments, options: &Fields) -> Result<Option<u8>, Halt> {
    let what = "delimiter must be one ASCII character other than a quote or a line ending";
    let parse = |text: String| csv::delimiter(&text).ok_or_else(|| arguments.invalid(what));
    options.text("delimiter")?.map(parse).transpose()
}

fn names(
    arguments: &Arguments,
    options: &Fields,
    option: &str,
) -> Result<Option<Vec<LuaString>>, Halt> {
    let wrong = || {
        let max = csv::COLUMNS_MAX;
        arguments.invalid(&format!("{option} must be an array of up to {max} column names"))
    };
    let names = match options.value(option)? {
        Value::Nil => return Ok(None),
        // `csv.decode` returns no names for a file without a header.
        Value::Table(names) if names.is_empty() => return Ok(None),
        Value::Table(names) if (1..=csv::COLUMNS_MAX).contains(&names.raw_len()) => names,
        _ => return Err(wrong()),
    };
    let name = |position: usize| match names.raw_get(position)? {
        Value::String(name) => Ok(name),
        _ => Err(wrong()),
    };
    (1..=names.raw_len()).map(name).collect::<Result<_, Halt>>().map(Some)
}

fn table(arguments: &Arguments, position: usize, what: &str) -> Result<Table, Halt> {
    match arguments.value(position) {
        Value::Table(table) => Ok(table),
        other => Err(arguments.wrong(what, "a table", &other)),
    }
}
