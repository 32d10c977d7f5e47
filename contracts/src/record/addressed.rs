//! The records that are addressed to one site: its values, its secrets and its HTTPS certificate.
//!
//! The key alone names the site, so the same nodes hold a record, its deletion and its history.

use super::{ConfigKey, RecordKey, SiteCertificate, SiteRecord as _, SiteValues};
use crate::id::{CellName, ConfigName, IdError};

/// The start of the name of a site's secret. The site's id, a slash and the name that the component reads follow.
const SITE_PREFIX: &str = "@site/";

impl RecordKey {
    /// The site to which the records of this key are addressed. No other leaf holds them.
    pub fn addressee(&self) -> Option<CellName> {
        match self {
            Self::Secret(about) => about.site(),
            key => SiteValues::site_of(key).or_else(|| SiteCertificate::site_of(key)),
        }
    }
}

/// A secret is sealed under its name, so the site in that name binds it to the site.
impl ConfigKey {
    /// The secret that takes the place of this one at `site`.
    pub fn at_site(&self, site: &CellName) -> Result<Self, IdError> {
        let name = format!("{SITE_PREFIX}{site}/{}", self.name).parse()?;
        Ok(Self { component: self.component.clone(), name })
    }

    /// The site of this secret; `None` if all sites share it.
    pub fn site(&self) -> Option<CellName> {
        self.split_site().map(|(site, _)| site)
    }

    /// The name under which the component reads this secret.
    pub fn read_as(&self) -> ConfigName {
        self.split_site().map_or_else(|| self.name.clone(), |(_, name)| name)
    }

    /// The arguments that name this secret in `wattle secret put` and `wattle secret rm`.
    pub fn as_arguments(&self) -> String {
        match self.split_site() {
            Some((site, name)) => {
                format!("{} {name} --site {}={site}", self.component, CellName::LABEL)
            }
            None => format!("{} {}", self.component, self.name),
        }
    }

    fn split_site(&self) -> Option<(CellName, ConfigName)> {
        let (site, name) = self.name.as_str().strip_prefix(SITE_PREFIX)?.split_once('/')?;
        Some((site.parse().ok()?, name.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NodeId;
    use crate::key::SigningKey;
    use crate::record::{Hlc, Record, RecordBody};
    use crate::{secret, wire};

    fn site(id: &str) -> CellName {
        id.parse().unwrap()
    }

    fn shared() -> ConfigKey {
        "chain/till/card/key".parse().unwrap()
    }

    #[test]
    fn the_values_and_secrets_of_a_site_are_addressed_to_it_and_need_release_0_4() {
        let own = shared().at_site(&site("north")).unwrap();
        assert_eq!(own.to_string(), "chain/till/@site/north/card/key");
        assert_eq!(own.read_as(), shared().name);
        assert_eq!(own.as_arguments(), "chain/till card/key --site cell=north");

        let signer = SigningKey::from_seed([6; 32]).unwrap();
        for key in [RecordKey::Secret(own), SiteValues::key(&site("north"))] {
            assert_eq!(key.addressee(), Some(site("north")));
            let deletion = Record::sign(&signer, key, Hlc::default(), RecordBody::Tombstone);
            assert_eq!(deletion.unwrap().needs(), wire::RELEASE_0_4);
        }
        for other in ["secret/chain/till/card-key", "secret/chain/till/ann@north", "app/north"] {
            assert_eq!(other.parse::<RecordKey>().unwrap().addressee(), None);
        }
    }

    #[test]
    fn the_secret_of_one_site_does_not_open_under_the_name_of_another() {
        let key = SigningKey::from_seed([6; 32]).unwrap();
        let [north, south] = ["north", "south"].map(|id| shared().at_site(&site(id)).unwrap());
        let sealed = secret::seal(&north, b"hush", &[NodeId::from_bytes(key.public())]).unwrap();

        assert!(secret::open(&north, &sealed, &key).is_ok());
        assert!(secret::open(&south, &sealed, &key).is_err());
        assert!(secret::open(&shared(), &sealed, &key).is_err());
    }
}
