//! Declarations other than apps: secrets, links, configuration and publishers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{
    CellName, ComponentId, ContractId, LinkName, NodeId, NodeValueName, PublisherKey,
};
use wattle_contracts::record::{LinkOptions, Publisher, Secret};

use crate::SettingOrigin;

/// A request to set or remove a secret. The client seals the value.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretRequest {
    /// The sealed value; `None` removes the secret.
    pub secret: Option<Secret>,
}

/// The nodes that a secret is to be sealed to.
#[derive(Debug, Serialize, Deserialize)]
pub struct SecretNodes {
    /// The nodes that may run the secret's component.
    pub nodes: Vec<NodeId>,
}

/// The declared secrets.
#[derive(Debug, Serialize, Deserialize)]
pub struct SecretsReply {
    /// One entry per component, name and site.
    pub secrets: Vec<SecretInfo>,
    /// Whether the responding node is in a leaf, and so lacks the secrets of other sites.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// One secret, without its value.
#[derive(Debug, Serialize, Deserialize)]
pub struct SecretInfo {
    /// The component or provider that reads it.
    pub component: ComponentId,
    /// The name under which it is read.
    pub name: String,
    /// The id of the site that it belongs to, unless all sites share it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<CellName>,
    /// The node through which it was put.
    pub writer: NodeId,
    /// The time, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The nodes that it was sealed to.
    pub sealed_to: Vec<NodeId>,
    /// The nodes that became eligible to run its component later. They receive the secret when the component reads
    /// it.
    pub not_sealed_to: Vec<NodeId>,
    /// The node value that it is read from, if any. Such a secret is sealed to no node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_node: Option<NodeValueName>,
}

/// A request to set a link.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkRequest {
    /// The component or provider that is to serve the import.
    pub to: ComponentId,
    /// The grants and limits of the link.
    #[serde(default)]
    pub options: LinkOptions,
    /// Whether to accept a source or target that this node does not know yet.
    #[serde(default)]
    pub ahead: bool,
}

/// The links in effect.
#[derive(Debug, Serialize, Deserialize)]
pub struct LinksReply {
    /// One entry per import and link name.
    pub links: Vec<LinkInfo>,
}

/// One link.
#[derive(Debug, Serialize, Deserialize)]
pub struct LinkInfo {
    /// The importing component.
    pub from: ComponentId,
    /// The imported contract.
    pub contract: ContractId,
    /// The name that distinguishes several links of one import.
    pub name: LinkName,
    /// The component or provider that serves the import.
    pub to: ComponentId,
    /// The grants and limits of the link.
    pub options: LinkOptions,
    /// The source of the link.
    pub origin: SettingOrigin,
    /// The node through which it was written.
    pub writer: NodeId,
    /// The time of the change, by that node's clock, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The target of the manifest's link, if this one overrides it.
    pub instead_of: Option<ComponentId>,
    /// The nodes that serve it now.
    pub served_by: Vec<NodeId>,
}

/// A request to set or unset configuration values.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConfigRequest {
    /// The values by name; `null` removes an override.
    pub values: BTreeMap<String, Option<String>>,
    /// Whether to accept a component that this node does not know yet.
    #[serde(default)]
    pub ahead: bool,
}

/// The configuration of components.
#[derive(Debug, Serialize, Deserialize)]
pub struct ConfigReply {
    /// One entry per component and name.
    pub values: Vec<ConfigInfo>,
}

/// One configuration value.
#[derive(Debug, Serialize, Deserialize)]
pub struct ConfigInfo {
    /// The component that reads it.
    pub component: ComponentId,
    /// The name under which it is read.
    pub name: String,
    /// The value; empty if it is read from the component's node or site.
    pub value: String,
    /// The node value that it is read from, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_node: Option<NodeValueName>,
    /// The label of each node that it is read from, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_label: Option<String>,
    /// The value of each site that it is read from, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_site: Option<String>,
    /// The source of the value.
    pub origin: SettingOrigin,
    /// The node through which it was written.
    pub writer: NodeId,
    /// The time of the change, by that node's clock, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The manifest's value, if this one overrides it.
    pub instead_of: Option<String>,
}

/// A publisher that is to be trusted.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublisherRequest {
    /// The declaration of its rights.
    pub publisher: Publisher,
}

/// The publishers whose components may run.
#[derive(Debug, Serialize, Deserialize)]
pub struct PublishersReply {
    /// The publishers that are declared for the whole mesh.
    pub publishers: Vec<PublisherInfo>,
    /// The publishers that the responding node trusts by its own settings.
    pub own: Vec<PublisherKey>,
}

/// A publisher that a record names.
#[derive(Debug, Serialize, Deserialize)]
pub struct PublisherInfo {
    /// The key with which it signs components.
    pub key: PublisherKey,
    /// The declaration of its rights.
    pub publisher: Publisher,
    /// The node through which it was written.
    pub writer: NodeId,
    /// The time of the change, by that node's clock, in milliseconds since the Unix epoch.
    pub at: u64,
}

/// The response to a change of links, configuration, secrets or publishers.
#[derive(Debug, Serialize, Deserialize)]
pub struct ChangeReply {
    /// The full names of the entries that were set or removed.
    pub changed: Vec<String>,
    /// Notes for the operator who changed it.
    pub notes: Vec<String>,
}
