//! The range of a store's keys that a damaged page held.

use redb::Value as _;
use serde::{Deserialize, Serialize};

use super::guard::KeyOf;

/// A range of keys of which a store knows neither the names nor the values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyGap {
    /// The exclusive lower bound; `None` from the store's first key.
    pub after: Option<KeyOf>,
    /// The inclusive upper bound; `None` to the store's last key.
    pub through: Option<KeyOf>,
}

impl KeyGap {
    pub(super) const ALL: Self = Self { after: None, through: None };

    /// The keys of `store` in a page with these encoded `bounds`.
    pub(in crate::state) fn of(store: &str, bounds: [Option<&[u8]>; 2]) -> Self {
        let [after, through] = bounds.map(|bound| {
            let (of, bucket, key) = <(&str, &str, &str)>::from_bytes(bound?);
            (of == store).then(|| (bucket.to_owned(), key.to_owned()))
        });
        Self { after, through }
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        !self.is_before(other) && !other.is_before(self)
    }

    fn is_before(&self, other: &Self) -> bool {
        self.through.is_some() && self.through <= other.after
    }
}
