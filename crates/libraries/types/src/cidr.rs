//! Spellings of CIDR blocks that earlier releases accepted and stored, and that the parser now refuses.

/// A CIDR block without leading zeros in its IPv4 octets, which are decimal, and without a `::` that stands for no group.
#[must_use]
pub fn normal_cidr(text: &str) -> String {
    let Some((address, length)) = text.split_once('/') else {
        return text.to_owned();
    };
    let mut groups: Vec<String> = address.split(':').map(without_leading_zeros).collect();
    let written = groups.iter().filter(|group| !group.is_empty());
    if address.contains("::") && written.count() + usize::from(address.contains('.')) == 8 {
        groups.retain(|group| !group.is_empty());
    }
    format!("{}/{length}", groups.join(":"))
}

fn without_leading_zeros(group: &str) -> String {
    let octet = |text: &str| {
        let is_decimal = text.len() <= 3 && text.bytes().all(|byte| byte.is_ascii_digit());
        let number = text.parse::<u8>().ok().filter(|_| is_decimal);
        number.map_or_else(|| text.to_owned(), |number| number.to_string())
    };
    group.split('.').map(octet).collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_spelling_changes() {
        for (text, expected) in [
            ("010.01.000.0/16", "10.1.0.0/16"),
            ("::ffff:10.01.0.0/112", "::ffff:10.1.0.0/112"),
            ("1:2:3:4::5:6:7:8/64", "1:2:3:4:5:6:7:8/64"),
            ("2001:db8::/32", "2001:db8::/32"),
            ("+1.0001.0.0/16", "+1.0001.0.0/16"),
            ("10.01.0.1", "10.01.0.1"),
        ] {
            assert_eq!(normal_cidr(text), expected);
        }
    }
}
