//! A time in Go templates, with the methods of Go's `time.Time` and its layouts.
//! It has no clock: the caller supplies the time.

use std::sync::Arc;

use gotemplate::{Failure, Function, Object, Type, Value};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp, ZonedDateTime};

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const DAYS: [&str; 7] = [
    "Sunday",
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
];

#[derive(Debug)]
struct Time(ZonedDateTime);

/// Wraps a time as a template value.
pub fn value(time: ZonedDateTime) -> Value {
    Value::Object(Arc::new(Time(time)))
}

/// Reads an RFC 3339 time as UTC; `None` if it is invalid.
pub fn parse(text: &str) -> Option<Value> {
    let time: Timestamp = text.parse().ok()?;
    Some(value(time.to_zoned_datetime(TimeZone::UTC)))
}

impl Object for Time {
    fn type_name(&self) -> &'static str {
        "time.Time"
    }

    fn method(&self, name: &str) -> Option<Function> {
        let time = self.0.clone();
        let method = |parameters, call: fn(&ZonedDateTime, &[Value]) -> Result| {
            let time = time.clone();
            Some(Function::new(parameters, move |args| call(&time, args)))
        };
        match name {
            "Format" => method(&[Type::String], |time, args| {
                let layout = args[0].as_str().ok_or_else(|| type_error("string"))?;
                Ok(format(time, layout).into())
            }),
            "Add" => method(&[Type::Any], |time, args| {
                let duration = SignedDuration::from_nanos(int(&args[0])?);
                time.checked_add(duration)
                    .map(value)
                    .map_err(|error| failure(&error))
            }),
            "AddDate" => method(&[Type::Int, Type::Int, Type::Int], |time, args| {
                let date = add_date(time, int(&args[0])?, int(&args[1])?, int(&args[2])?);
                date.map(value).map_err(|error| failure(&error))
            }),
            "After" => method(TIME_PARAMETER, |time, args| {
                Ok((*time > time_argument(args)?).into())
            }),
            "Before" => method(TIME_PARAMETER, |time, args| {
                Ok((*time < time_argument(args)?).into())
            }),
            "Equal" => method(TIME_PARAMETER, |time, args| {
                Ok((time.timestamp() == time_argument(args)?.timestamp()).into())
            }),
            _ => {
                let value = member(&time, name)?;
                Some(Function::new(&[], move |_| Ok(value.clone())))
            }
        }
    }

    fn text(&self) -> String {
        text(&self.0)
    }
}

type Result<T = Value> = std::result::Result<T, Failure>;

/// The parameter list of methods that take another time.
const TIME_PARAMETER: &[Type] = &[Type::Object("time.Time")];

fn failure(error: &jiff::Error) -> Failure {
    Failure::new(error.to_string())
}

fn type_error(wanted: &str) -> Failure {
    Failure::new(format!("wrong type for value; expected {wanted}"))
}

fn int(value: &Value) -> Result<i64> {
    match value {
        Value::Int(number) | Value::Sized(_, number) => Ok(*number),
        _ => Err(type_error("int")),
    }
}

/// Extracts a time argument through its `UnixNano` method, because objects cannot be downcast.
fn time_argument(args: &[Value]) -> Result<ZonedDateTime> {
    let Value::Object(object) = &args[0] else {
        return Err(type_error("time.Time"));
    };
    let nanoseconds = object.method("UnixNano").map(|method| method.call(&[]));
    let nanoseconds = int(&nanoseconds.ok_or_else(|| type_error("time.Time"))??)?;
    let timestamp =
        Timestamp::from_nanosecond(nanoseconds.into()).map_err(|error| failure(&error))?;
    Ok(timestamp.to_zoned_datetime(TimeZone::UTC))
}

/// Evaluates a method without parameters.
fn member(time: &ZonedDateTime, name: &str) -> Option<Value> {
    // Go returns an int64. An int lets templates pass the result to `add`, `sub` and so on.
    let number = Value::Int;
    let timestamp = time.timestamp();
    Some(match name {
        "String" => text(time).into(),
        "UTC" => value(time.with_time_zone(TimeZone::UTC)),
        "Local" => value(time.clone()),
        "Unix" => number(timestamp.as_second()),
        "UnixMilli" => number(timestamp.as_millisecond()),
        "UnixMicro" => number(timestamp.as_microsecond()),
        "UnixNano" => number(i64::try_from(timestamp.as_nanosecond()).unwrap_or(i64::MAX)),
        "Year" => Value::Int(time.year().into()),
        "Month" => named_number("time.Month", &MONTHS, i64::from(time.month()), 1),
        "Day" => Value::Int(time.day().into()),
        "Hour" => Value::Int(time.hour().into()),
        "Minute" => Value::Int(time.minute().into()),
        "Second" => Value::Int(time.second().into()),
        "Nanosecond" => Value::Int(time.subsec_nanosecond().into()),
        "Weekday" => {
            let day = time.weekday().to_sunday_zero_offset();
            named_number("time.Weekday", &DAYS, day.into(), 0)
        }
        "YearDay" => Value::Int(time.day_of_year().into()),
        "IsZero" => Value::Bool(false),
        "IsDST" => {
            let info = time.time_zone().to_offset_info(timestamp);
            Value::Bool(info.dst().is_dst())
        }
        _ => return None,
    })
}

/// A number that prints as its name: a month, a day of the week.
#[derive(Debug, Clone, Copy)]
struct NamedNumber {
    type_name: &'static str,
    names: &'static [&'static str],
    number: i64,
    /// The number of the first name.
    first: i64,
}

fn named_number(
    type_name: &'static str,
    names: &'static [&'static str],
    number: i64,
    first: i64,
) -> Value {
    Value::Object(Arc::new(NamedNumber {
        type_name,
        names,
        number,
        first,
    }))
}

impl Object for NamedNumber {
    fn type_name(&self) -> &'static str {
        self.type_name
    }

    fn method(&self, name: &str) -> Option<Function> {
        let named = *self;
        (name == "String").then(|| Function::new(&[], move |_| Ok(named.text().into())))
    }

    fn text(&self) -> String {
        let at = usize::try_from(self.number - self.first).ok();
        let name = at.and_then(|at| self.names.get(at));
        name.map_or_else(
            || {
                format!(
                    "%!{}({})",
                    self.type_name.trim_start_matches("time."),
                    self.number
                )
            },
            ToString::to_string,
        )
    }

    fn underlying(&self) -> Value {
        Value::Int(self.number)
    }

    /// Go rejects `eq datetime.Month "January"`; muster has always accepted it.
    fn equals_text(&self, text: &[u8]) -> Option<bool> {
        Some(self.text().as_bytes() == text)
    }

    fn with_number(&self, number: i64) -> Value {
        Value::Object(Arc::new(Self { number, ..*self }))
    }
}

/// Normalizes like Go: day 31 of a 30-day month is the first day of the next month.
fn add_date(
    time: &ZonedDateTime,
    years: i64,
    months: i64,
    days: i64,
) -> std::result::Result<ZonedDateTime, jiff::Error> {
    let month = i64::from(time.month()) - 1 + months;
    let year = i64::from(time.year()) + years + month.div_euclid(12);
    let year = i16::try_from(year).unwrap_or(i16::MAX);
    let month = i8::try_from(month.rem_euclid(12) + 1).unwrap_or(1);
    let days = i64::from(time.day()) - 1 + days;
    let date = Date::new(year, month, 1)?.checked_add(Span::new().try_days(days)?)?;
    date.to_datetime(time.time())
        .to_zoned_datetime(time.time_zone().clone())
}

fn month(time: &ZonedDateTime) -> &'static str {
    let month = usize::try_from(time.month() - 1).unwrap_or(0);
    MONTHS.get(month).copied().unwrap_or_default()
}

fn weekday(time: &ZonedDateTime) -> &'static str {
    let day = usize::try_from(time.weekday().to_sunday_zero_offset()).unwrap_or(0);
    DAYS.get(day).copied().unwrap_or_default()
}

/// Go's `Time.String`, without the reading of the monotonic clock that `time.Now` adds.
fn text(time: &ZonedDateTime) -> String {
    format(time, "2006-01-02 15:04:05.999999999 -0700 MST")
}

/// Formats one component of a time.
type FormatFn = fn(&ZonedDateTime) -> String;

/// The layout elements. Each comes before any element that is a prefix of it. [`fraction`] handles fractional seconds.
const LAYOUT_ELEMENTS: &[(&str, FormatFn)] = &[
    ("January", |time| month(time).to_owned()),
    ("Jan", |time| month(time)[..3].to_owned()),
    ("Monday", |time| weekday(time).to_owned()),
    ("Mon", |time| weekday(time)[..3].to_owned()),
    ("MST", zone),
    ("002", |time| format!("{:03}", time.day_of_year())),
    ("01", |time| format!("{:02}", time.month())),
    ("02", |time| format!("{:02}", time.day())),
    ("03", |time| format!("{:02}", hour(time))),
    ("04", |time| format!("{:02}", time.minute())),
    ("05", |time| format!("{:02}", time.second())),
    ("06", |time| format!("{:02}", time.year().rem_euclid(100))),
    ("15", |time| format!("{:02}", time.hour())),
    ("1", |time| time.month().to_string()),
    ("2006", |time| format!("{:04}", time.year())),
    // An underscore before a year is literal.
    ("_2006", |time| format!("_{:04}", time.year())),
    ("__2", |time| format!("{:3}", time.day_of_year())),
    ("_2", |time| format!("{:2}", time.day())),
    ("2", |time| time.day().to_string()),
    ("3", |time| hour(time).to_string()),
    ("4", |time| time.minute().to_string()),
    ("5", |time| time.second().to_string()),
    ("PM", |time| meridiem(time).to_owned()),
    ("pm", |time| meridiem(time).to_lowercase()),
    ("-070000", |time| offset(time, 3, "")),
    ("-07:00:00", |time| offset(time, 3, ":")),
    ("-0700", |time| offset(time, 2, "")),
    ("-07:00", |time| offset(time, 2, ":")),
    ("-07", |time| offset(time, 1, "")),
    ("Z070000", |time| zulu(time, 3, "")),
    ("Z07:00:00", |time| zulu(time, 3, ":")),
    ("Z0700", |time| zulu(time, 2, "")),
    ("Z07:00", |time| zulu(time, 2, ":")),
    ("Z07", |time| zulu(time, 1, "")),
];

/// Go's `Time.Format`.
pub fn format(time: &ZonedDateTime, layout: &str) -> String {
    let mut out = String::with_capacity(layout.len() + 8);
    let mut rest = layout;
    while let Some(first) = rest.chars().next() {
        let part = LAYOUT_ELEMENTS.iter().find(|(name, _)| {
            let suffix = rest.strip_prefix(name);
            // The `Jan` in `Janus` is not a month.
            let is_short = matches!(*name, "Jan" | "Mon");
            suffix.is_some_and(|suffix| {
                !is_short || !suffix.starts_with(|letter: char| letter.is_ascii_lowercase())
            })
        });
        if let Some((name, show)) = part {
            out.push_str(&show(time));
            rest = &rest[name.len()..];
        } else if let Some((text, suffix)) = fraction(time, rest) {
            out.push_str(&text);
            rest = suffix;
        } else {
            out.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }
    out
}

/// Formats fractional seconds such as `.000` or `,999`; nines drop trailing zeros. The element must not be followed by
/// a digit.
fn fraction<'a>(time: &ZonedDateTime, rest: &'a str) -> Option<(String, &'a str)> {
    let point = rest.chars().next().filter(|first| ".,".contains(*first))?;
    let digits = &rest[1..];
    let digit = digits
        .chars()
        .next()
        .filter(|digit| "09".contains(*digit))?;
    let suffix = digits.trim_start_matches(digit);
    if suffix.starts_with(|next: char| next.is_ascii_digit()) {
        return None;
    }
    let wanted = digits.len() - suffix.len();
    let mut text = format!("{:09}", time.subsec_nanosecond());
    text.truncate(wanted);
    if digit == '9' {
        text.truncate(text.trim_end_matches('0').len());
    }
    let text = match text.is_empty() {
        true => text,
        false => format!("{point}{text}"),
    };
    Some((text, suffix))
}

fn hour(time: &ZonedDateTime) -> i8 {
    match time.hour() % 12 {
        0 => 12,
        hour => hour,
    }
}

fn meridiem(time: &ZonedDateTime) -> &'static str {
    if time.hour() < 12 { "AM" } else { "PM" }
}

/// Formats the UTC offset with the first `parts` of hours, minutes and seconds.
fn offset(time: &ZonedDateTime, parts: usize, separator: &str) -> String {
    let seconds = time.offset().seconds();
    let sign = if seconds < 0 { '-' } else { '+' };
    let seconds = seconds.unsigned_abs();
    let all = [seconds / 3600, seconds / 60 % 60, seconds % 60];
    let texts: Vec<String> = all[..parts]
        .iter()
        .map(|part| format!("{part:02}"))
        .collect();
    format!("{sign}{}", texts.join(separator))
}

fn zulu(time: &ZonedDateTime, parts: usize, separator: &str) -> String {
    match time.offset().seconds() {
        0 => "Z".to_owned(),
        _ => offset(time, parts, separator),
    }
}

/// The zone's abbreviation, or its UTC offset if it has no abbreviation.
fn zone(time: &ZonedDateTime) -> String {
    let info = time.time_zone().to_offset_info(time.timestamp());
    match info.abbreviation() {
        name if name.contains(':') => offset(time, 2, ""),
        name => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from Go 1.26.
    #[test]
    fn time_layouts_format_as_in_go() {
        let layouts = [
            "2006-01-02T15:04:05Z07:00",
            "Jan 2, 2006 at 3:04pm (MST)",
            "Mon Jan _2 15:04:05 2006",
            "Monday, 02-Jan-06 03:04:05.000 PM",
            "2006-002 __2 1/2 4:5 .999999 ,000",
            "-0700 -07 -07:00 Z0700 Z07",
            "January Januaryx Janus Mondays MSTx 15:04:05.999999999",
            "02.01.2006 05.00 5.99x .0001",
            "20060102150405",
            "_2006 02 2 _2x",
            "-07:00:00 -070000 Z070000 Z07:00:00",
            "15:04:05,999 x",
        ];
        for (time, wanted) in [
            (
                "2015-01-03T13:04:56.093250283-05:00[America/New_York]",
                [
                    "2015-01-03T13:04:56-05:00",
                    "Jan 3, 2015 at 1:04pm (EST)",
                    "Sat Jan  3 13:04:56 2015",
                    "Saturday, 03-Jan-15 01:04:56.093 PM",
                    "2015-003   3 1/3 4:56 .09325 ,093",
                    "-0500 -05 -05:00 -0500 -05",
                    "January Januaryx Janus Saturdays ESTx 13:04:56.093250283",
                    "03.01.2015 56.09 56.09x .0001",
                    "20150103130456",
                    "_2015 03 3  3x",
                    "-05:00:00 -050000 -050000 -05:00:00",
                    "13:04:56,093 x",
                ],
            ),
            (
                "2024-12-31T00:30:05.12+00:00[UTC]",
                [
                    "2024-12-31T00:30:05Z",
                    "Dec 31, 2024 at 12:30am (UTC)",
                    "Tue Dec 31 00:30:05 2024",
                    "Tuesday, 31-Dec-24 12:30:05.120 AM",
                    "2024-366 366 12/31 30:5 .12 ,120",
                    "+0000 +00 +00:00 Z Z",
                    "December Decemberx Janus Tuesdays UTCx 00:30:05.12",
                    "31.12.2024 05.12 5.12x .0012",
                    "20241231003005",
                    "_2024 31 31 31x",
                    "+00:00:00 +000000 Z Z",
                    "00:30:05,12 x",
                ],
            ),
            (
                "2024-07-09T12:00:00+05:30[+05:30]",
                [
                    "2024-07-09T12:00:00+05:30",
                    "Jul 9, 2024 at 12:00pm (+0530)",
                    "Tue Jul  9 12:00:00 2024",
                    "Tuesday, 09-Jul-24 12:00:00.000 PM",
                    "2024-191 191 7/9 0:0  ,000",
                    "+0530 +05 +05:30 +0530 +05",
                    "July Julyx Janus Tuesdays +0530x 12:00:00",
                    "09.07.2024 00.00 0x .0007",
                    "20240709120000",
                    "_2024 09 9  9x",
                    "+05:30:00 +053000 +053000 +05:30:00",
                    "12:00:00 x",
                ],
            ),
        ] {
            let time: ZonedDateTime = time.parse().unwrap();
            for (layout, wanted) in layouts.iter().zip(wanted) {
                assert_eq!(format(&time, layout), wanted, "{layout} of {time}");
            }
        }
    }
}
