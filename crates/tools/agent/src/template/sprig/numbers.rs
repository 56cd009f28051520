//! Sprig's arithmetic. It converts any value to a number, and to 0 if it is none.

use crate::template::library::{Pure, done, printed};
use crate::template::text;
use holdfast_template::{Call, ListKind, Outcome, Value};

const UNDEFINED: &str = "the result is out of range, or the divisor is zero";
/// Decimal places of a quotient.
const PLACES: i32 = 16;

pub(super) const ALL: &[Pure] = &[
    ("atoi", "s", |c| Ok(Value::Int(c.text(0)?.parse().unwrap_or(0)))),
    ("int", "a", |c| Ok(Value::Int(integer(&c.value(0))))),
    ("int64", "a", |c| Ok(Value::Int64(integer(&c.value(0))))),
    ("float64", "a", |c| done(float(&c.value(0)))),
    ("toDecimal", "a", |c| {
        let octal = String::from_utf8(printed(c, &c.value(0))?).unwrap_or_default();
        Ok(Value::Int64(i64::from_str_radix(&octal, 8).unwrap_or(0)))
    }),
    ("add1", "a", |c| integers(&[c.value(0), Value::Int(1)], i64::checked_add)),
    ("add", "a*", |c| integers(c.rest(0), i64::checked_add)),
    ("sub", "aa", |c| integers(c.rest(0), i64::checked_sub)),
    ("mul", "aa*", |c| integers(c.rest(0), i64::checked_mul)),
    ("div", "aa", |c| integers(c.rest(0), i64::checked_div)),
    ("mod", "aa", |c| integers(c.rest(0), i64::checked_rem)),
    ("max biggest", "aa*", |c| integers(c.rest(0), |a, b| Some(a.max(b)))),
    ("min", "aa*", |c| integers(c.rest(0), |a, b| Some(a.min(b)))),
    ("add1f", "a", |c| decimals(&[c.value(0), Value::Int(1)], Decimal::plus)),
    ("addf", "a*", |c| decimals(c.rest(0), Decimal::plus)),
    ("subf", "aa*", |c| decimals(c.rest(0), |a, b| a.plus(Decimal(-b.0, b.1)))),
    ("mulf", "aa*", |c| decimals(c.rest(0), Decimal::times)),
    ("divf", "aa*", |c| decimals(c.rest(0), Decimal::divided)),
    ("maxf", "aa*", |c| done(c.rest(0).iter().map(float).fold(f64::NAN, f64::max))),
    ("minf", "aa*", |c| done(c.rest(0).iter().map(float).fold(f64::NAN, f64::min))),
    ("floor", "a", |c| done(float(&c.value(0)).floor())),
    ("ceil", "a", |c| done(float(&c.value(0)).ceil())),
    ("round", "aif*", round),
    ("randInt", "ii", |c| match c.int(0)..c.int(1) {
        range if range.is_empty() => Err("the range is empty".into()),
        range => Ok(Value::Int(fastrand::i64(range))),
    }),
    ("until", "i", |c| list(steps(c, 0, c.int(0), c.int(0).signum())?)),
    ("untilStep", "iii", |c| list(steps(c, c.int(0), c.int(1), c.int(2))?)),
    ("seq", "i*", sequence),
    ("duration", "a", duration),
];

fn integer(value: &Value) -> i64 {
    let integer = match value {
        Value::Float(float) => format!("{:.0}", float.trunc()).parse().ok(),
        Value::Bool(flag) => Some((*flag).into()),
        Value::Text(text) | Value::Number(text) => {
            let text = String::from_utf8_lossy(text);
            let whole = text.trim_end_matches('0').strip_suffix('.');
            text::integer(whole.filter(|_| text.ends_with('0')).unwrap_or(&text))
        }
        _ => value.integer(),
    };
    integer.and_then(|one| i64::try_from(one).ok()).unwrap_or(0)
}

fn float(value: &Value) -> f64 {
    match value {
        Value::Float(float) => *float,
        Value::Bool(flag) => u8::from(*flag).into(),
        Value::Text(text) | Value::Number(text) => {
            text::float(&String::from_utf8_lossy(text)).unwrap_or(0.0)
        }
        _ => value.integer().unwrap_or(0) as f64,
    }
}

fn integers(values: &[Value], combine: fn(i64, i64) -> Option<i64>) -> Outcome {
    let mut values = values.iter().map(integer);
    let first = values.next().unwrap_or(0);
    Ok(Value::Int64(values.try_fold(first, combine).ok_or(UNDEFINED)?))
}

/// Digits and a power of ten. Sprig calculates in decimal, so 0.1 and 0.2 give 0.3.
#[derive(Clone, Copy)]
struct Decimal(i128, i32);

impl Decimal {
    fn of(value: &Value) -> Option<Self> {
        let text = format!("{:e}", float(value));
        let (mantissa, exponent) = text.split_once('e')?;
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let exponent = exponent.parse::<i32>().ok()? - i32::try_from(fraction.len()).ok()?;
        Some(Self(format!("{whole}{fraction}").parse().ok()?, exponent))
    }

    /// The digits for a smaller exponent.
    fn scaled(self, exponent: i32) -> Option<i128> {
        let shift = u32::try_from(self.1 - exponent).ok()?;
        self.0.checked_mul(10i128.checked_pow(shift)?)
    }

    fn plus(self, other: Self) -> Option<Self> {
        let exponent = self.1.min(other.1);
        let sum = self.scaled(exponent)?.checked_add(other.scaled(exponent)?);
        Some(Self(sum?, exponent))
    }

    fn times(self, other: Self) -> Option<Self> {
        Some(Self(self.0.checked_mul(other.0)?, self.1 + other.1))
    }

    /// Rounds half away from zero.
    fn divided(self, other: Self) -> Option<Self> {
        let shifted = Self(self.0, self.1 + PLACES);
        let exponent = shifted.1.min(other.1);
        let (dividend, divisor) = (shifted.scaled(exponent)?, other.scaled(exponent)?);
        let doubled = dividend.checked_mul(2)?.checked_div(divisor)?;
        Some(Self(doubled / 2 + doubled % 2, -PLACES))
    }
}

fn decimals(values: &[Value], combine: fn(Decimal, Decimal) -> Option<Decimal>) -> Outcome {
    let result = values.iter().map(Decimal::of).reduce(|a, b| combine(a?, b?));
    let Decimal(digits, exponent) = result.unwrap_or(Some(Decimal(0, 0))).ok_or(UNDEFINED)?;
    done(text::float(&format!("{digits}e{exponent}")).ok_or(UNDEFINED)?)
}

fn round(call: &Call<'_>) -> Outcome {
    let threshold = call.rest(2).first().map_or(0.5, float);
    let scale = text::float(&format!("1e{}", call.int(1))).ok_or(UNDEFINED)?;
    let scaled = float(&call.value(0)) * scale;
    let rounds_up = scaled.fract() >= threshold;
    done(if rounds_up { scaled.ceil() } else { scaled.floor() } / scale)
}

/// The numbers from `start` to before `end`.
fn steps(call: &Call<'_>, start: i64, end: i64, step: i64) -> Result<Vec<i64>, &'static str> {
    let mut numbers = Vec::new();
    let mut next = start;
    while step > 0 && next < end || step < 0 && next > end {
        call.budget().charge(size_of::<Value>())?;
        numbers.push(next);
        next = next.saturating_add(step);
    }
    Ok(numbers)
}

fn list(numbers: Vec<i64>) -> Outcome {
    Ok(Value::list(ListKind::Ints, numbers.into_iter().map(Value::Int)))
}

/// As the command `seq`.
fn sequence(call: &Call<'_>) -> Outcome {
    let (start, step, end) = match call.rest(0).len() {
        1 => (1, None, call.int(0)),
        2 => (call.int(0), None, call.int(1)),
        3 => (call.int(0), Some(call.int(1)), call.int(2)),
        _ => return done(""),
    };
    let direction = if end < start { -1 } else { 1 };
    let numbers = steps(call, start, end.saturating_add(direction), step.unwrap_or(direction))?;
    let numbers: Vec<String> = numbers.iter().map(i64::to_string).collect();
    done(numbers.join(" "))
}

/// Seconds in a string or an `int64`. Sprig takes other types, even `int`, for 0.
fn duration(call: &Call<'_>) -> Outcome {
    let total: i64 = match call.value(0) {
        Value::Int64(seconds) => seconds,
        Value::Text(_) => call.text(0)?.parse().unwrap_or(0),
        _ => 0,
    };
    total.checked_mul(1_000_000_000).ok_or(UNDEFINED)?;
    let (sign, total) = (if total < 0 { "-" } else { "" }, total.abs());
    done(match (total / 3600, total / 60 % 60, total % 60) {
        (0, 0, seconds) => format!("{sign}{seconds}s"),
        (0, minutes, seconds) => format!("{sign}{minutes}m{seconds}s"),
        (hours, minutes, seconds) => format!("{sign}{hours}h{minutes}m{seconds}s"),
    })
}
