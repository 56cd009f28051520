//! Reads the metrics of a node.

/// The values of a node's metrics.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Samples(Vec<Sample>);

#[derive(Clone, Debug, PartialEq)]
struct Sample {
    name: String,
    labels: Vec<(String, String)>,
    value: f64,
}

impl Samples {
    /// Parses the Prometheus text format. Skips lines that are not understood.
    pub(super) fn parse(text: &str) -> Self {
        Self(text.lines().filter_map(Sample::parse).collect())
    }

    /// The samples of a metric with a label of this value.
    fn of<'a>(
        &'a self,
        name: &'a str,
        with: &'a [(&str, &str)],
    ) -> impl Iterator<Item = &'a Sample> {
        let matches = move |sample: &&Sample| {
            let mut with = with.iter();
            sample.name == name && with.all(|(label, value)| sample.label(label) == *value)
        };
        self.0.iter().filter(matches)
    }

    /// The sum of all values; 0 without any.
    pub(super) fn sum(&self, name: &str, with: &[(&str, &str)]) -> f64 {
        self.of(name, with).map(|sample| sample.value).sum()
    }

    /// The value of a metric without labels.
    pub(super) fn value(&self, name: &str) -> Option<f64> {
        self.of(name, &[]).next().map(|sample| sample.value)
    }

    /// The values of a metric with those of one label.
    pub(super) fn by(&self, name: &str, label: &str) -> Vec<(String, f64)> {
        let samples = self.of(name, &[]);
        let pair = |sample: &Sample| (sample.label(label).to_owned(), sample.value);
        samples.map(pair).collect()
    }

    /// The duration, in seconds, that this share of the requests did not exceed since an earlier time. `None` if there were none.
    pub(super) fn quantile(&self, before: &Self, class: &str, share: f64) -> Option<f64> {
        let name = "holdfast_request_seconds_bucket";
        let labels = [("class", class)];
        let mut buckets: Vec<(f64, f64)> = self
            .of(name, &labels)
            .filter_map(|sample| {
                let bound = sample.label("le");
                let earlier = before.sum(name, &[("class", class), ("le", bound)]);
                Some((bound.parse().ok()?, sample.value - earlier))
            })
            .collect();
        buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
        let total = buckets.last()?.1;
        if total <= 0.0 {
            return None;
        }
        let rank = share * total;
        let mut lower = (0.0, 0.0);
        for (bound, count) in buckets {
            if count >= rank {
                // Longer than the last limit: that is all we know.
                if bound.is_infinite() {
                    return Some(lower.0);
                }
                let inside = (rank - lower.1) / (count - lower.1).max(f64::MIN_POSITIVE);
                return Some(lower.0 + (bound - lower.0) * inside);
            }
            lower = (bound, count);
        }
        None
    }
}

impl Sample {
    fn parse(line: &str) -> Option<Self> {
        if line.starts_with('#') {
            return None;
        }
        let (name, rest) = line.split_at(line.find(['{', ' '])?);
        let (labels, value) = match rest.strip_prefix('{') {
            Some(rest) => labels(rest)?,
            None => (Vec::new(), rest),
        };
        Some(Self {
            name: name.to_owned(),
            labels,
            value: value.split_whitespace().next()?.parse().ok()?,
        })
    }

    fn label(&self, name: &str) -> &str {
        self.labels.iter().find(|(label, _)| label == name).map_or("", |(_, value)| value)
    }
}

/// Parses labels up to the closing brace. Returns what follows it.
fn labels(mut rest: &str) -> Option<(Vec<(String, String)>, &str)> {
    let mut labels = Vec::new();
    loop {
        rest = rest.trim_start_matches(',');
        if let Some(after) = rest.strip_prefix('}') {
            return Some((labels, after));
        }
        let (name, quoted) = rest.split_once("=\"")?;
        let mut value = String::new();
        let mut chars = quoted.char_indices();
        let end = loop {
            match chars.next()? {
                (at, '"') => break at,
                (_, '\\') => match chars.next()?.1 {
                    'n' => value.push('\n'),
                    other => value.push(other),
                },
                (_, other) => value.push(other),
            }
        };
        labels.push((name.to_owned(), value));
        rest = quoted.get(end + 1..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_with_quotes_and_braces_are_parsed() {
        let text =
            "# HELP a b\na 1\nb{x=\"1\",region=\"a\\\"},b\"} 2.5\nb{x=\"2\"} 3 17\nbroken{\n";
        let samples = Samples::parse(text);
        assert_eq!(samples.value("a"), Some(1.0));
        assert_eq!(samples.sum("b", &[("region", "a\"},b")]), 2.5);
        assert_eq!(samples.sum("b", &[]), 5.5);
        assert_eq!(samples.0.len(), 3);
    }

    #[test]
    fn quantile_counts_only_new_requests() {
        let at = |fast: u32, slow: u32| {
            let name = "holdfast_request_seconds_bucket";
            let line = |le: &str, count| format!("{name}{{le=\"{le}\",class=\"fetch\"}} {count}\n");
            let all = line("0.1", fast) + &line("1.0", slow) + &line("+Inf", slow);
            Samples::parse(&all)
        };
        let (before, now) = (at(100, 100), at(110, 120));
        assert_eq!(now.quantile(&before, "fetch", 0.5), Some(0.1));
        let slow = now.quantile(&before, "fetch", 0.75).unwrap();
        assert!((slow - 0.55).abs() < 0.01, "{slow}");
        assert_eq!(now.quantile(&now, "fetch", 0.5), None);
        assert_eq!(now.quantile(&before, "change", 0.5), None);
    }
}
