//! Writes rows as CSV.

use csv::{QuoteStyle, Terminator, WriterBuilder};
use mlua::{LuaString, Table, Value};
use sendoff_core::text::BYTE_ORDER_MARK;

use super::scan::COLUMNS_MAX;
use crate::document::charset::Charset;
use crate::document::meter::Meter;
use crate::document::text::{Text, array_length, check_size, invalid, position, too_large};
use crate::value::{Halt, Nulls};

/// The `csv` crate searches the rest of a quoted field each time its buffer fills.
const BUFFER_BYTES: usize = 64 << 10;

/// The options of `csv.encode`.
#[derive(Default)]
pub(crate) struct Writing {
    pub(crate) charset: Charset,
    pub(crate) bom: Option<bool>,
    pub(crate) delimiter: Option<u8>,
    /// Ends lines with LF instead of CRLF.
    pub(crate) lf: bool,
    pub(crate) header: bool,
    pub(crate) columns: Option<Vec<LuaString>>,
    pub(crate) quote_all: bool,
}

pub(crate) fn write(meter: &Meter<'_>, rows: &Table, options: &Writing) -> Result<LuaString, Halt> {
    let charset = options.charset;
    let bom = options.bom.unwrap_or(charset.is_utf16());
    if bom && !charset.is_unicode() {
        return Err(invalid(format!("{} has no byte order mark", charset.name)));
    }
    let csv = WriterBuilder::new()
        .delimiter(options.delimiter.unwrap_or(b','))
        .terminator(if options.lf { Terminator::Any(b'\n') } else { Terminator::CRLF })
        .quote_style(if options.quote_all { QuoteStyle::Always } else { QuoteStyle::Necessary })
        .flexible(true)
        .buffer_capacity(BUFFER_BYTES)
        .from_writer(Vec::from(if bom { BYTE_ORDER_MARK } else { "" }));
    let mut writer = Writer { meter, charset, csv };
    let columns = options.columns.as_deref();
    if let Some(columns) = columns.filter(|_| options.header) {
        let names = columns.iter().map(|name| Ok(Value::String(name.clone())));
        writer.record(names).map_err(|halt| halt.within("the header"))?;
    }
    for number in 1..=array_length(meter, rows, "the rows")? {
        let written = writer.row(&rows.raw_get(number)?, columns);
        written.map_err(|halt| halt.within(format_args!("row {number}")))?;
    }
    let bytes = writer.csv.into_inner().map_err(unwritable)?;
    check_size(bytes.len())?;
    charset.encode(meter, std::str::from_utf8(&bytes).map_err(unwritable)?)
}

/// Writing valid text to memory does not fail.
fn unwritable(_: impl std::error::Error) -> Halt {
    invalid("the CSV could not be written")
}

struct Writer<'a> {
    meter: &'a Meter<'a>,
    charset: Charset,
    csv: csv::Writer<Vec<u8>>,
}

impl Writer<'_> {
    fn row(&mut self, row: &Value, columns: Option<&[LuaString]>) -> Result<(), Halt> {
        let Value::Table(row) = row else {
            return Err(invalid(format!("expected a table, got {}", row.type_name())));
        };
        let (mut length, mut has_names) = (0, false);
        for pair in row.pairs::<Value, Value>() {
            self.meter.step(0)?;
            match position(&pair?.0) {
                Some(position) => length = length.max(position),
                None => has_names = true,
            }
        }
        if columns.is_none() && !has_names {
            length = length.max(Nulls::of(row).and_then(Nulls::padded_length).unwrap_or(0));
        }
        let width = columns.map_or(length, <[LuaString]>::len);
        match (has_names, columns) {
            (true, _) if length > 0 => Err(invalid("it has both named and numbered fields")),
            (true, Some(columns)) => self.record(columns.iter().map(|name| row.raw_get(name))),
            (true, None) => Err(invalid("named fields need the columns option for their order")),
            _ if length > COLUMNS_MAX => Err(too_large(format!("more than {COLUMNS_MAX} fields"))),
            _ if length > width => Err(invalid(format!("it has {length} fields, not {width}"))),
            _ => self.record((1..=width).map(|position| row.raw_get(position))),
        }
    }

    fn record(&mut self, values: impl Iterator<Item = mlua::Result<Value>>) -> Result<(), Halt> {
        for (column, value) in (1..).zip(values) {
            self.field(&value?).map_err(|halt| halt.within(format_args!("column {column}")))?;
        }
        self.make_room(0)?;
        self.csv.write_record(None::<&[u8]>).map_err(unwritable)
    }

    fn field(&mut self, value: &Value) -> Result<(), Halt> {
        let text = Text::of(self.meter, value)?;
        let text = text.as_deref().unwrap_or_default();
        self.charset.check(self.meter, text)?;
        self.make_room(text.len() + memchr::memchr_iter(b'"', text.as_bytes()).count())?;
        self.csv.write_field(text).map_err(unwritable)
    }

    fn make_room(&self, more: usize) -> Result<(), Halt> {
        let size = self.csv.get_ref().len() + more;
        check_size(size)?;
        self.meter.step(0)?;
        self.meter.scratch(size + BUFFER_BYTES)
    }
}
