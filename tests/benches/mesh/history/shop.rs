//! A shop of `examples/retail` with its office.

use anyhow::Result;

use crate::node::{Node, Site, wait};
use crate::replicas::trio::has_voters;
use crate::{places, sale};

pub(super) const SHOP: &str = "chain/shop";

pub(super) struct Shop {
    /// The node that sells, and that serves the shop's database.
    pub(super) till: Node,
    pub(super) office: Node,
    _partners: Vec<Node>,
    pub(super) site: Site,
}

impl Shop {
    /// Opens a shop whose database has these further `settings`. With one replica, it is not declared as replicated.
    pub(super) async fn open(replicas: usize, settings: &str) -> Result<Self> {
        let mut declaration = format!("migrations = \"till-sql\"\n{settings}\n");
        let names: Vec<_> = (1..replicas).map(|number| format!("partner-{number}")).collect();
        let roles: Vec<_> = names.iter().map(String::as_str).chain(["till"]).collect();
        declaration += &format!("on = {{ role = {roles:?} }}\n");
        if replicas > 1 {
            declaration += &format!("replicas = {replicas}\nduring_partition = \"majority\"\n");
        }
        let manifest = sale::APP
            .replace("migrations = \"till-sql\"\non = { role = \"till\" }\n", &declaration);

        // The partners come later, so that the till leads.
        let site = Site::at(places::on_disk("history")?)?;
        let (till, office) = sale::open_shop(&site, &manifest).await?;
        let mut partners = Vec::new();
        for name in &names {
            partners.push(site.start(name, false).await?);
        }
        if replicas > 1 {
            wait("the replicas", async || has_voters(&till, SHOP, replicas).await).await?;
        }
        Ok(Self { till, office, _partners: partners, site })
    }
}
