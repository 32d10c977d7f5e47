//! Converts a model's logits to labels with scores.

use std::collections::BTreeMap;

use wattle_runtime::value::inference::Label;

/// The labels of a model.
pub(super) struct Labels {
    /// The labels' names, by number.
    names: BTreeMap<usize, String>,
    /// Whether a text has exactly one of them.
    are_exclusive: bool,
}

impl Labels {
    /// Creates the labels from `names`, whose keys are their numbers as text.
    pub(super) fn new(names: BTreeMap<String, String>, are_exclusive: bool) -> Self {
        let numbered = |(number, name): (String, String)| Some((number.parse().ok()?, name));
        Self { names: names.into_iter().filter_map(numbered).collect(), are_exclusive }
    }

    /// Each label with its score, the highest first.
    pub(super) fn scores(&self, logits: &[f32]) -> Vec<Label> {
        // Softmax is meaningless for a single label.
        let scores = if self.are_exclusive && logits.len() > 1 {
            softmax(logits)
        } else {
            logits.iter().map(|logit| 1.0 / (1.0 + (-logit).exp())).collect()
        };
        let label = |(number, score): (usize, f32)| {
            let name = self.names.get(&number).cloned();
            Label { name: name.unwrap_or_else(|| format!("LABEL_{number}")), score }
        };
        let mut labels: Vec<Label> = scores.into_iter().enumerate().map(label).collect();
        labels.sort_by(|one, other| other.score.total_cmp(&one.score));
        labels
    }
}

fn softmax(logits: &[f32]) -> Vec<f32> {
    // Subtract the highest logit, so that the exponentials don't overflow.
    let highest = logits.iter().copied().fold(f32::NEG_INFINITY, f32::max);
    let powers: Vec<f32> = logits.iter().map(|logit| (logit - highest).exp()).collect();
    let sum: f32 = powers.iter().sum();
    powers.into_iter().map(|power| power / sum).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_sum_to_one_for_mutually_exclusive_labels() {
        let names = BTreeMap::from([("0".into(), "bad".into()), ("1".into(), "good".into())]);
        let scores = |are_exclusive, logits: &[f32]| -> Vec<(String, i32)> {
            let labels = Labels::new(names.clone(), are_exclusive).scores(logits);
            let percent = |score: f32| (score * 100.0).round() as i32;
            labels.into_iter().map(|label| (label.name, percent(label.score))).collect()
        };
        let expected = |all: &[(&str, i32)]| -> Vec<(String, i32)> {
            all.iter().map(|(name, score)| ((*name).into(), *score)).collect()
        };
        assert_eq!(scores(true, &[998.0, 1000.0]), expected(&[("good", 88), ("bad", 12)]));
        let each = expected(&[("good", 88), ("bad", 50), ("LABEL_2", 0)]);
        assert_eq!(scores(false, &[0.0, 2.0, -9.0]), each);
        assert_eq!(scores(true, &[2.0]), expected(&[("bad", 88)]));
    }
}
