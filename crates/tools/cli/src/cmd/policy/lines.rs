//! Compares two texts line by line.

/// Unchanged lines printed around a change.
const CONTEXT: usize = 2;
/// Maximum number of steps of a line diff. Larger texts are printed as removed and added.
const STEPS_MAX: usize = 16 * 1024 * 1024;

/// The lines of both texts: `-` only in the old one, `+` only in the new one. Unchanged lines far from a change are
/// left out.
pub(crate) fn difference(old: &str, new: &str) -> String {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let lines = marked(&old, &new);
    let is_near = |at: usize| {
        let around = at.saturating_sub(CONTEXT)..(at + CONTEXT + 1).min(lines.len());
        lines[around].iter().any(|(mark, _)| *mark != ' ')
    };
    let mut shown = Vec::new();
    let mut left_out = false;
    for (at, (mark, line)) in lines.iter().enumerate() {
        if is_near(at) {
            if std::mem::take(&mut left_out) {
                shown.push("...".to_owned());
            }
            shown.push(format!("{mark} {line}").trim_end().to_owned());
        } else {
            left_out = true;
        }
    }
    shown.join("\n")
}

/// Every line with its mark, from a longest common subsequence.
fn marked<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(char, &'a str)> {
    let width = new.len() + 1;
    let mut common = vec![0_u32; 0];
    if (old.len() + 1).saturating_mul(width) <= STEPS_MAX {
        common.resize((old.len() + 1) * width, 0);
        for i in (0..old.len()).rev() {
            for j in (0..new.len()).rev() {
                common[i * width + j] = if old[i] == new[j] {
                    common[(i + 1) * width + j + 1] + 1
                } else {
                    common[(i + 1) * width + j].max(common[i * width + j + 1])
                };
            }
        }
    }
    let length = |i: usize, j: usize| common.get(i * width + j).copied().unwrap_or(0);
    let (mut i, mut j) = (0, 0);
    let mut lines = Vec::new();
    while i < old.len() || j < new.len() {
        if i < old.len() && j < new.len() && old[i] == new[j] && !common.is_empty() {
            lines.push((' ', old[i]));
            (i, j) = (i + 1, j + 1);
        } else if i < old.len() && (j == new.len() || length(i + 1, j) >= length(i, j + 1)) {
            lines.push(('-', old[i]));
            i += 1;
        } else {
            lines.push(('+', new[j]));
            j += 1;
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_have_context() {
        let old = "a\nb\nc\nd\ne\nf\ng";
        let new = "a\nb\nc\nd\nE\nf\ng\nh";
        let expected = "...\n  c\n  d\n- e\n+ E\n  f\n  g\n+ h";
        assert_eq!(difference(old, new), expected);
        assert_eq!(difference("", "a"), "+ a");
        assert_eq!(difference("a", "a"), "");
    }
}
