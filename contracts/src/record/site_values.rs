//! The values that differ between sites, such as a tax rate. Apps read them with `{ from_site = "NAME" }`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Kept, Right, SiteRecord};
use crate::id::ConfigName;

/// The values of one site, for all apps.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SiteValues {
    /// The values, by name.
    pub values: BTreeMap<ConfigName, String>,
}

impl SiteValues {
    /// The value that holds the site's time zone, which maintenance windows use.
    pub const ZONE: &str = "zone";

    /// The value that holds the site's name. The roster supplies it, so it can't be set.
    pub const NAME: &str = "name";
}

impl SiteRecord for SiteValues {
    const KIND: &'static str = "site-values";
    const RIGHT: Right = Right::Mesh;
    const KEPT: Kept = Kept::History;
}
