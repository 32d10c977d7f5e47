//! The time zone of a site, in which its maintenance windows open.

use wattle_contracts::id::CellName;
use wattle_contracts::record::{Record, RecordKey, SiteRecord as _, SiteValues};

/// The value `zone` of the site `cell`, if it has one and that has arrived. `get` looks up a record.
pub fn site_zone<'a>(
    cell: &CellName,
    get: impl Fn(&RecordKey) -> Option<&'a Record>,
) -> Option<String> {
    let (_, site) = SiteValues::of(get(&SiteValues::key(cell))?)?;
    let mut values = site.values.into_iter();
    values.find_map(|(name, zone)| (name.as_str() == SiteValues::ZONE).then_some(zone))
}
