//! Finite floats in the notations of Go's `strconv`.

/// Splits Rust's exponent notation.
fn parts(value: f64, precision: Option<usize>) -> (String, i64) {
    let text = match precision {
        Some(precision) => format!("{value:.precision$e}"),
        None => format!("{value:e}"),
    };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    (mantissa.to_owned(), exponent.parse().unwrap_or_default())
}

/// `%e`.
pub(crate) fn scientific(value: f64, precision: usize) -> String {
    let (mantissa, exponent) = parts(value, Some(precision));
    format!("{mantissa}e{exponent:+03}")
}

/// `%g` with this number of significant digits, or as many as identify the value.
pub(crate) fn general(value: f64, digits: Option<usize>) -> String {
    let digits = digits.map(|digits| digits.max(1));
    let (mut mantissa, exponent) = parts(value, digits.map(|digits| digits - 1));
    if mantissa.contains('.') {
        mantissa.truncate(mantissa.trim_end_matches('0').trim_end_matches('.').len());
    }
    let limit = digits.map_or(6, |digits| i64::try_from(digits).unwrap_or(i64::MAX));
    if exponent < -4 || exponent >= limit {
        return format!("{mantissa}e{exponent:+03}");
    }
    let count = mantissa.bytes().filter(u8::is_ascii_digit).count();
    let decimals = i64::try_from(count).unwrap_or_default() - 1 - exponent;
    match digits {
        Some(_) => format!("{value:.*}", usize::try_from(decimals).unwrap_or(0)),
        None => value.to_string(),
    }
}

/// A finite float as `%v` prints it.
#[must_use]
pub fn shortest_float(value: f64) -> String {
    general(value, None)
}
