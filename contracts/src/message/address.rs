//! The address of a message for one site.

use std::fmt;
use std::str::FromStr;

use super::GroupSite;
use crate::id::IdError;
use crate::trust::UnixMillis;

/// The only site to which a message travels. Written `to cell=north`, or `to cell=north by MILLIS` with a deadline.
///
/// That text is the column `site` of its row in `wattle_outbox`. A node of 0.3 can't parse it, and so leaves the row alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// The site.
    pub site: GroupSite,
    /// The time after which no handler gets the message.
    pub deadline: Option<UnixMillis>,
}

impl Address {
    /// The beginning of every address.
    pub const PREFIX: &str = "to ";
}

impl FromStr for Address {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let invalid = || IdError::new(text, "an address", "it must be written as `to LABEL=VALUE`");
        let rest = text.strip_prefix(Self::PREFIX).ok_or_else(invalid)?;
        let (site, deadline) = match rest.split_once(" by ") {
            Some((site, millis)) => (site, Some(millis.parse().map_err(|_| invalid())?)),
            None => (rest, None),
        };
        Ok(Self { site: site.parse()?, deadline: deadline.map(UnixMillis) })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::PREFIX, self.site)?;
        self.deadline.map_or(Ok(()), |deadline| write!(f, " by {}", deadline.0))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_address_survives_its_text(value in "(?s:.){0,9}| by 1", deadline in any::<Option<u64>>()) {
            let address = Address { site: GroupSite::new("cell", &value), deadline: deadline.map(UnixMillis) };
            prop_assert_eq!(address.to_string().parse::<Address>().unwrap(), address);
        }
    }
}
