//! `native.time`.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::rfc2822;
use jiff::fmt::strtime::{BrokenDownTime, Config, PosixCustom};
use jiff::fmt::temporal::{DateTimeParser, Pieces};
use jiff::tz::{Disambiguation, Offset, TimeZone, TimeZoneDatabase};
use mlua::Value;
use sendoff_core::time::Timestamp;

use super::{Arguments, Binder};
use crate::value::Halt;

/// Maximum length of a date, a pattern or a zone.
const TEXT_BYTES_MAX: usize = 256;
/// The zone names that RFC 2822 defines, and `UTC`. `jiff` reads any other name as UTC too.
const RFC_2822_ZONES: [&str; 12] =
    ["UT", "UTC", "GMT", "Z", "EST", "EDT", "CST", "CDT", "MST", "MDT", "PST", "PDT"];
/// ISO 8601's week and ordinal dates: the shape, with 0 for a digit, and the pattern.
const OTHER_DATES: [(&str, &str); 4] = [
    ("0000-W00-0", "%G-W%V-%u"),
    ("0000W000", "%GW%V%u"),
    ("0000-000", "%Y-%j"),
    ("0000000", "%Y%j"),
];
const OUT_OF_RANGE: &str = "the time is out of range";
/// `jiff` ends a day before 9999-12-31, which often stands for "no end". The calendar repeats every
/// 400 years, so times in that year are computed one cycle earlier.
const LAST_YEAR: i16 = 9_999;
const CYCLE_YEARS: i16 = 400;
const CYCLE_SECONDS: f64 = 146_097.0 * 86_400.0;

pub(super) fn bind(binder: &Binder<'_>) -> mlua::Result<()> {
    binder.function("time.now", |_, draft, _| Ok(seconds(draft.clock.now())))?;
    binder.function("time.iso", |_, draft, arguments| {
        let at = match arguments.value(0) {
            Value::Nil => (draft.clock.now(), false),
            _ => time_argument(arguments)?,
        };
        format(at, None, None).map_err(|what| arguments.invalid(&what))
    })?;
    binder.function("time.parse", |_, _, arguments| {
        let text = arguments.text(0, "the text")?;
        let options = arguments.options(1, &["ambiguous", "format", "zone"])?;
        let (format, zone) = (options.text("format")?, options.text("zone")?);
        let rule = options.text("ambiguous")?;
        let at = parse(text.trim(), format.as_deref(), zone.as_deref(), rule.as_deref());
        at.map_err(|what| arguments.invalid(&what))
    })?;
    binder.function("time.format", |_, _, arguments| {
        if arguments.value(0).as_f64().is_some_and(f64::is_nan) {
            return Err(arguments.invalid("the time must be a number of seconds, not NaN"));
        }
        let at = time_argument(arguments)?;
        let options = arguments.options(1, &["format", "zone"])?;
        format(at, options.text("format")?.as_deref(), options.text("zone")?.as_deref())
            .map_err(|what| arguments.invalid(&what))
    })
}

/// Converts to fractional Unix seconds.
#[expect(clippy::cast_precision_loss, reason = "microseconds of this age are exact in a number")]
pub(super) fn seconds(at: Timestamp) -> f64 {
    at.as_microsecond() as f64 / 1e6
}

/// Returns the time, and whether it was moved one cycle earlier.
#[expect(
    clippy::cast_possible_truncation,
    reason = "an out-of-range value is reported as an invalid time"
)]
#[expect(clippy::cast_precision_loss, reason = "seconds are far below 2^53")]
fn time_argument(arguments: &Arguments) -> Result<(Timestamp, bool), Halt> {
    let given = match arguments.value(0) {
        Value::Integer(seconds) => seconds as f64,
        Value::Number(seconds) => seconds,
        other => return Err(arguments.wrong("the time", "a number of seconds since 1970", &other)),
    };
    let is_moved = given > seconds(Timestamp::MAX) - 1.0;
    let moved = if is_moved { given - CYCLE_SECONDS } else { given };
    let at = Timestamp::from_microsecond((moved * 1e6).round() as i64).ok();
    at.filter(|_| given < seconds(Timestamp::MAX) + 3.0 * 86_400.0)
        .map(|at| (at, is_moved))
        .ok_or_else(|| {
            arguments
                .invalid(&format!("{OUT_OF_RANGE}; give a number of seconds, not milliseconds"))
        })
}

enum Format<'a> {
    Iso8601,
    Rfc2822,
    Pattern(&'a str),
}

impl<'a> Format<'a> {
    fn named(name: Option<&'a str>) -> Result<Self, &'static str> {
        match name {
            None | Some("iso8601" | "rfc3339") => Ok(Self::Iso8601),
            Some("rfc2822") => Ok(Self::Rfc2822),
            Some(pattern) if pattern.contains('%') && pattern.len() <= TEXT_BYTES_MAX => {
                Ok(Self::Pattern(pattern))
            }
            Some(_) => {
                Err("format must be \"iso8601\", \"rfc2822\" or a strftime pattern such as \
                            \"%d.%m.%Y\", of up to 256 bytes")
            }
        }
    }
}

/// Looks in the bundled database, so that every host gives the same result.
fn zone_named(name: &str) -> Result<TimeZone, &'static str> {
    let zones = TimeZoneDatabase::bundled();
    // The parser also takes POSIX rules, in which UTC+2 is two hours behind UTC.
    let zone = match name.as_bytes() {
        long if long.len() > TEXT_BYTES_MAX => None,
        [b'+' | b'-', ..] => DateTimeParser::new().parse_time_zone_with(&zones, name).ok(),
        _ => zones.get(name).ok(),
    };
    zone.filter(|zone| !zone.is_unknown())
        .ok_or("unknown zone; use a name such as \"Europe/Berlin\" or an offset such as \"+02:00\"")
}

/// Parses a time. The errors are our own, because those of `jiff` can quote the text.
fn parse(
    text: &str,
    format: Option<&str>,
    zone: Option<&str>,
    rule: Option<&str>,
) -> Result<f64, String> {
    let (format, zone) = (Format::named(format)?, zone.map(zone_named).transpose()?);
    let rule = match rule {
        None | Some("compatible") => Disambiguation::Compatible,
        Some("earlier") => Disambiguation::Earlier,
        Some("later") => Disambiguation::Later,
        Some("reject") => Disambiguation::Reject,
        Some(_) => return Err("ambiguous must be compatible, earlier, later or reject".into()),
    };
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("the text exceeds {TEXT_BYTES_MAX} bytes"));
    }
    let (local, own_zone) = match format {
        Format::Rfc2822 => return Ok(parse_rfc2822(text)?),
        Format::Iso8601 => with_end_of_day(text, parse_iso8601)?,
        Format::Pattern(pattern) => {
            if let Some(seconds) = parse_unix_time(pattern, text) {
                return Ok(seconds);
            }
            with_end_of_day(text, |text| parse_pattern(pattern, text))?
        }
    };
    let zone =
        own_zone.or(zone).ok_or("the text has no offset; set zone, for example to \"UTC\"")?;
    let is_moved = local.year() == LAST_YEAR;
    let moved = local.with().year(local.year() - if is_moved { CYCLE_YEARS } else { 0 }).build();
    let candidates = zone.to_ambiguous_timestamp(moved.map_err(|_| OUT_OF_RANGE)?);
    let what = match candidates.is_ambiguous() {
        true => "the local time is skipped or repeated by a clock change",
        false => OUT_OF_RANGE,
    };
    let at = candidates.disambiguate(rule).map_err(|_| what)?;
    // A fraction could round up to the year 10000.
    let whole = Timestamp::from_second(at.as_second()).unwrap_or(at);
    Ok(if is_moved { seconds(whole) + CYCLE_SECONDS } else { seconds(at) })
}

/// A local time, and the zone that its text gives.
type Local = (DateTime, Option<TimeZone>);

/// Also reads 24:00, as the start of the next day.
fn with_end_of_day(
    text: &str,
    parse: impl Fn(&str) -> Result<Local, String>,
) -> Result<Local, String> {
    parse(text).or_else(|error| {
        let midnight = text.replacen("T24", "T00", 1).replacen(" 24:00", " 00:00", 1);
        match parse(&midnight) {
            Ok((local, zone)) if local.time() == Time::midnight() => {
                Ok((local.tomorrow().map_err(|_| OUT_OF_RANGE)?, zone))
            }
            _ => Err(error),
        }
    })
}

/// Lets `%z` and `%:z` both read `Z`, `+0200` and `+02:00`.
fn parse_fields(pattern: &str, text: &str) -> Option<BrokenDownTime> {
    BrokenDownTime::parse(pattern, text).ok().or_else(|| {
        let numeric = text.rsplit_once('Z').map(|(before, after)| format!("{before}+00:00{after}"));
        let patterns = [pattern.replace("%z", "%:z"), pattern.replace("%:z", "%z")];
        let mut texts = [Some(text), numeric.as_deref()].into_iter().flatten();
        texts.find_map(|text| {
            patterns.iter().find_map(|pattern| BrokenDownTime::parse(pattern, text).ok())
        })
    })
}

/// Reads a pattern with `%s`. `jiff` adds the fraction to the seconds, but before 1970 it must be subtracted.
fn parse_unix_time(pattern: &str, text: &str) -> Option<f64> {
    let fields = parse_fields(pattern, text)?;
    let at = fields.timestamp()?;
    let rounded_down = at.as_second() - i64::from(at.subsec_nanosecond() < 0);

    let whole = seconds(Timestamp::from_second(rounded_down).ok()?);
    let fraction = f64::from(fields.subsec_nanosecond().unwrap_or(0) / 1_000) / 1e6;
    Some(if whole < 0.0 || text.contains("-0.") { whole - fraction } else { whole + fraction })
}

fn parse_pattern(pattern: &str, text: &str) -> Result<Local, String> {
    let wrong = || format!("the text is not a valid date in the format {pattern:?}");
    let fields = parse_fields(pattern, text).ok_or_else(wrong)?;
    let local = fields.to_datetime().map_err(|_| wrong())?;
    if local.year() < 1_000 && !text.contains(&format!("{:04}", local.year())) {
        return Err("the year is before 1000; use %y for a year with two digits".into());
    }
    let named = fields.iana_time_zone().map(zone_named).transpose()?;
    Ok((local, fields.offset().map(Offset::to_time_zone).or(named)))
}

/// Replaces a leading week or ordinal date, which `jiff` reads only with a pattern.
fn with_calendar_date(text: &str) -> Option<String> {
    let shape = text.replace(|c: char| c.is_ascii_digit(), "0");
    let (date, pattern) = OTHER_DATES
        .into_iter()
        .find(|(date, _)| shape.strip_prefix(date).is_some_and(|rest| !rest.starts_with('0')))?;
    let (date, rest) = text.split_at(date.len());
    Some(format!("{}{rest}", Date::strptime(pattern, date).ok()?))
}

fn parse_iso8601(text: &str) -> Result<Local, String> {
    let calendar = with_calendar_date(text);
    let text = calendar.as_deref().unwrap_or(text);
    // XML Schema allows an offset after a date.
    let text = match text.split_at_checked("2000-01-01".len()) {
        Some((date, offset))
            if date.split('-').count() == 3 && offset.starts_with(['Z', '+', '-']) =>
        {
            format!("{date}T00:00{offset}")
        }
        _ => text.to_owned(),
    };
    let wrong =
        |_| "the text is not a valid ISO 8601 date with a day; set format if it has another form";
    let pieces = Pieces::parse(&text).map_err(wrong)?;
    let named = pieces.to_time_zone_with(&TimeZoneDatabase::bundled()).map_err(wrong)?;
    let local = DateTime::from_parts(pieces.date(), pieces.time().unwrap_or(Time::midnight()));
    Ok((local, pieces.to_numeric_offset().map(Offset::to_time_zone).or(named)))
}

fn parse_rfc2822(text: &str) -> Result<f64, &'static str> {
    let moved = text.replacen(" 9999 ", " 9599 ", 1);
    let at = rfc2822::DateTimeParser::new().parse_timestamp(&moved);
    let at = at.map_err(|_| "the text is not a valid RFC 2822 date")?;
    let uncommented = text.split('(').next().unwrap_or_default();
    let zone = uncommented.split_whitespace().next_back().unwrap_or_default();
    if zone.starts_with(['+', '-']) || RFC_2822_ZONES.contains(&&*zone.to_ascii_uppercase()) {
        return Ok(seconds(at) + if moved == text { 0.0 } else { CYCLE_SECONDS });
    }
    Err("RFC 2822 does not define the text's zone name; use a pattern and the zone option")
}

fn format(
    (at, is_moved): (Timestamp, bool),
    format: Option<&str>,
    zone: Option<&str>,
) -> Result<String, String> {
    let zone = zone.map_or(Ok(TimeZone::UTC), zone_named)?;
    let is_utc = zone.iana_name() == Some("UTC");
    let local = at.to_zoned_datetime(zone);
    if is_moved && local.year() + CYCLE_YEARS != LAST_YEAR {
        return Err(OUT_OF_RANGE.into());
    }
    let with = |pattern: &str| {
        let config = Config::new().custom(PosixCustom::new());
        let mut fields = BrokenDownTime::from(&local);

        // Before 1970, the fraction of `%s` counts backwards, unlike that of the clock.
        if pattern.contains("%s") {
            fields.set_timestamp(Some(Timestamp::from_second(at.as_second())?));
            fields.set_subsec_nanosecond(Some(at.subsec_nanosecond().abs()))?;
        }
        if is_moved {
            fields.set_year(Some(LAST_YEAR))?;
            fields.set_timestamp(None);
        }
        fields.to_string_with_config(&config, pattern)
    };
    let text = match Format::named(format)? {
        Format::Iso8601 if is_utc && is_moved => with("%Y-%m-%dT%H:%M:%S%.fZ"),
        Format::Iso8601 if is_utc => Ok(at.to_string()),
        Format::Iso8601 => with("%Y-%m-%dT%H:%M:%S%.f%:z"),
        Format::Rfc2822 if is_moved => with("%a, %-d %b %Y %H:%M:%S %z"),
        Format::Rfc2822 => rfc2822::to_string(&local),
        Format::Pattern(pattern) if at.as_second() == 0 && at.subsec_nanosecond() < 0 => {
            with(&with_negative_zero(pattern))
        }
        Format::Pattern(pattern) => with(pattern),
    };
    text.map_err(|error| error.to_string())
}

/// In the last second before 1970, `%s` is 0, which has no sign. A pattern that shows the fraction needs one.
fn with_negative_zero(pattern: &str) -> String {
    let mut directives = pattern.split("%%").flat_map(|part| part.split('%').skip(1));
    let has_fraction = directives.any(|directive| {
        directive.trim_start_matches(|c: char| !c.is_ascii_alphabetic()).starts_with(['f', 'N'])
    });
    if !has_fraction {
        return pattern.to_owned();
    }

    Vec::from_iter(pattern.split("%%").map(|part| part.replace("%s", "-%s"))).join("%%")
}
