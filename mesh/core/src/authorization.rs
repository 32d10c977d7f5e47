//! Call authorization: checked where a call leaves ([`egress`]), and again where it arrives ([`ingress`]).
//!
//! Both ends decide by the same [desired state](crate::desired_state). The receiving end does not
//! rely on the sender's check, so a compromised node gains nothing by skipping it. Logging a
//! denial, caching a decision and waiting for records to propagate are up to the driver.

pub mod egress;
pub mod ingress;
pub mod operators;
pub mod senders;
pub mod sockets;

use wattle_contracts::id::{ComponentId, ContractId};
use wattle_contracts::record::{AccessRequest, Denial, Grant, LinkKey, Rule};

use crate::links::ImportTarget;

/// A link that a call may take, with its contract as the link writes it.
pub type Granted<'t> = (&'t ContractId, &'t ImportTarget);

/// Returns the first of the `links` of `caller` that grants a call with `bytes` of arguments.
///
/// `meter` counts the call against a rate limit (see
/// [`Meters::take`](crate::grants::Meters::take)). It is called only for links that have one.
pub fn authorize<'t>(
    caller: &ComponentId,
    links: impl IntoIterator<Item = Granted<'t>>,
    function: &str,
    asked: &AccessRequest<'_>,
    bytes: u64,
    mut meter: impl FnMut(&LinkKey, &Grant) -> Result<(), Denial>,
) -> Result<&'t ImportTarget, Denial> {
    let mut denial = None;
    for (contract, link) in links {
        let grant = &link.options.grant;
        let granted = grant.allows(function, asked, bytes).and_then(|()| {
            if !grant.is_metered() {
                return Ok(());
            }
            let key = LinkKey {
                from: caller.clone(),
                contract: contract.clone(),
                name: link.name.clone(),
            };
            meter(&key, grant)
        });
        match granted {
            Ok(()) => return Ok(link),
            Err(why) => denial = Some(why),
        }
    }
    Err(denial.unwrap_or_else(|| Denial::new(Rule::Contract, "no link grants it")))
}
