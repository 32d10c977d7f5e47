//! Patterns of request paths, in Spin's syntax: `/users/:id/...`.

/// The suffix of a pattern that also matches all paths below it.
const WILDCARD: &str = "/...";

/// A set of request paths. A trailing slash makes no difference.
#[derive(Debug, Clone, Copy)]
pub struct PathPattern<'a> {
    /// The segments before the wildcard, each preceded by a slash.
    fixed: &'a str,
    /// Whether `:name` is a parameter instead of text.
    has_parameters: bool,
    has_wildcard: bool,
}

#[derive(Clone, Copy)]
enum Segment<'a> {
    Text(&'a str),
    Parameter(&'a str),
}

/// The kinds of positions in a pattern, from the least specific to the most.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Wildcard,
    End,
    Parameter,
    Text,
}

impl<'a> PathPattern<'a> {
    /// Reads a pattern: `:name` matches one segment, and a final `/...` any number of them.
    pub fn new(pattern: &'a str) -> Self {
        let above = pattern.strip_suffix(WILDCARD);
        let fixed = above.unwrap_or(pattern).trim_end_matches('/');
        Self { fixed, has_parameters: fixed.contains("/:"), has_wildcard: above.is_some() }
    }

    /// `path` and all paths below it.
    pub fn prefix(path: &'a str) -> Self {
        Self { fixed: path.trim_end_matches('/'), has_parameters: false, has_wildcard: true }
    }

    /// The [prefix](Self::prefix) that matches the same paths, if there is one.
    pub fn as_prefix(self) -> Option<&'a str> {
        let prefix = if self.fixed.is_empty() { "/" } else { self.fixed };
        (self.has_wildcard && !self.has_parameters).then_some(prefix)
    }

    /// Whether `path` is in the set.
    pub fn matches(self, path: &str) -> bool {
        self.capture(path, |_, _| {}).is_some()
    }

    /// Matches `path`, and returns the part that the wildcard matched. `parameter` receives each name and value.
    pub fn capture<'p>(
        self,
        path: &'p str,
        mut parameter: impl FnMut(&'a str, &'p str),
    ) -> Option<&'p str> {
        // Only a malformed pattern has text before its first slash.
        let mut rest = path.strip_prefix(self.fixed.split('/').next()?)?;
        for wanted in self.segments() {
            let below = rest.strip_prefix('/')?;
            let (found, after) = below.split_at_checked(below.find('/').unwrap_or(below.len()))?;
            match wanted {
                Segment::Parameter(name) if !found.is_empty() => parameter(name, found),
                Segment::Text(text) if text == found => {}
                _ => return None,
            }
            rest = after;
        }
        if self.has_wildcard {
            return (rest.is_empty() || rest.starts_with('/')).then_some(rest);
        }
        matches!(rest, "" | "/").then_some("")
    }

    /// The precedence among patterns that match one path. At the first segment that differs, text beats a
    /// parameter, which beats the wildcard.
    pub fn specificity(self) -> impl Ord + use<> {
        let ranks = self.segments().map(|segment| match segment {
            Segment::Text(_) => Rank::Text,
            Segment::Parameter(_) => Rank::Parameter,
        });
        let last = if self.has_wildcard { Rank::Wildcard } else { Rank::End };
        ranks.chain([last]).collect::<Vec<_>>()
    }

    /// Whether some path matches both.
    pub fn overlaps(self, other: Self) -> bool {
        let mut own = self.segments();
        let mut theirs = other.segments();
        loop {
            match (own.next(), theirs.next()) {
                (None, None) => return true,
                (None, Some(_)) => return self.has_wildcard,
                (Some(_), None) => return other.has_wildcard,
                (Some(Segment::Text(a)), Some(Segment::Text(b))) if a != b => return false,
                (Some(_), Some(_)) => {}
            }
        }
    }

    /// Whether both match the same paths.
    pub fn is_equivalent(self, other: Self) -> bool {
        let text = |segment| if let Segment::Text(text) = segment { Some(text) } else { None };
        self.has_wildcard == other.has_wildcard
            && self.segments().map(text).eq(other.segments().map(text))
    }

    fn segments(self) -> impl Iterator<Item = Segment<'a>> {
        self.fixed.split('/').skip(1).map(move |text| match text.strip_prefix(':') {
            Some(name) if self.has_parameters => Segment::Parameter(name),
            _ => Segment::Text(text),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PATTERN: &str = r"(/(a|b|:x|:y)){0,2}(/|/\.\.\.)";

    proptest! {
        #[test]
        fn a_prefix_matches_whole_segments_literally(prefix in "/?[a:/.]{0,3}", path in "/?[a:/.]{0,5}") {
            let rest = path.strip_prefix(prefix.trim_end_matches('/'));
            let expected = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
            prop_assert_eq!(PathPattern::prefix(&prefix).matches(&path), expected);
        }

        #[test]
        fn only_equivalent_patterns_tie(one in PATTERN, other in PATTERN, path in "(/[ab]){0,3}/?") {
            let (one, other) = (PathPattern::new(&one), PathPattern::new(&other));
            if one.matches(&path) {
                let ties = other.matches(&path) && one.specificity() == other.specificity();
                prop_assert_eq!(ties, one.is_equivalent(other));
            }
        }
    }
}
