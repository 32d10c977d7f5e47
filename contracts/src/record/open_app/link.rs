//! A link in the extensible format, whose grant lists resources by kind and pattern.

use serde::{Deserialize, Serialize};

use super::grant::OpenGrant;
use crate::id::{ContractId, IdError, LinkName, LocalName};
use crate::record::{LinkOptions, LinkSpec};

#[derive(Serialize, Deserialize)]
pub(super) struct OpenLink {
    from: LocalName,
    contract: ContractId,
    name: LinkName,
    to: LocalName,
    /// The options, without the grant.
    options: LinkOptions,
    grant: OpenGrant,
}

impl From<LinkSpec> for OpenLink {
    fn from(link: LinkSpec) -> Self {
        let LinkSpec { from, contract, name, to, mut options } = link;
        let grant = std::mem::take(&mut options.grant).into();
        Self { from, contract, name, to, options, grant }
    }
}

impl TryFrom<OpenLink> for LinkSpec {
    type Error = IdError;

    fn try_from(link: OpenLink) -> Result<Self, IdError> {
        let OpenLink { from, contract, name, to, mut options, grant } = link;
        options.grant = grant.try_into()?;
        Ok(Self { from, contract, name, to, options })
    }
}
