//! Consul Template's arithmetic. The value of the pipe is the left operand.

use super::library::{Pure, done};
use holdfast_template::{Call, Outcome, Value};

pub(super) const ALL: &[Pure] = &[
    ("add", "aa", |c| calculate(c, i128::checked_add, |a, b| Some(a + b))),
    ("subtract", "aa", |c| calculate(c, i128::checked_sub, |a, b| Some(a - b))),
    ("multiply", "aa", |c| calculate(c, i128::checked_mul, |a, b| Some(a * b))),
    ("divide", "aa", |c| calculate(c, i128::checked_div, |a, b| Some(a / b))),
    ("modulo", "aa", |c| calculate(c, i128::checked_rem, |_, _| None)),
    ("minimum", "aa", |c| choose(c, |a, b| a < b)),
    ("maximum", "aa", |c| choose(c, |a, b| a > b)),
];

fn float(value: &Value) -> Result<f64, &'static str> {
    match (value, value.integer()) {
        (Value::Float(float), _) => Ok(*float),
        (_, Some(integer)) => Ok(integer as f64),
        _ => Err("an argument is not a number; for one in a secret, use `.String | parseInt`"),
    }
}

/// Fails where Go's integers would wrap around.
fn calculate(
    call: &Call<'_>,
    integers: fn(i128, i128) -> Option<i128>,
    floats: fn(f64, f64) -> Option<f64>,
) -> Outcome {
    let (a, b) = (call.value(1), call.value(0));
    let Some((one, other)) = a.integer().zip(b.integer()) else {
        return done(floats(float(&a)?, float(&b)?).ok_or("an argument is not an integer")?);
    };
    let result = integers(one, other).ok_or("the divisor is zero")?;
    let result = match (a, b) {
        (Value::Uint(_) | Value::Byte(_), Value::Uint(_) | Value::Byte(_)) => {
            u64::try_from(result).map(Value::Uint)
        }
        _ => i64::try_from(result).map(Value::Int64),
    };
    Ok(result.map_err(|_| "the result is out of range")?)
}

/// The chosen operand keeps its kind.
fn choose(call: &Call<'_>, takes_left: fn(f64, f64) -> bool) -> Outcome {
    let (a, b) = (call.value(1), call.value(0));
    let takes_left = match a.integer().zip(b.integer()) {
        Some((a, b)) => takes_left((a - b) as f64, 0.0),
        None => takes_left(float(&a)?, float(&b)?),
    };
    Ok(match if takes_left { a } else { b } {
        Value::Int(number) => Value::Int64(number),
        chosen => chosen,
    })
}
