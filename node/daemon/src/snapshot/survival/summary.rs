//! The fault tolerance in a sentence.

use std::collections::{BTreeMap, BTreeSet};

use wattle_mesh_core::fault_tolerance::{FaultTolerance, Need, SiteNeed};
use wattle_mesh_core::roster::SiteTitles;
use wattle_node_api::Names;

/// Maximum number of machines, or groups of alike machines, that are named.
const MAX_NAMED: usize = 3;

/// The machines that may fail. It begins with `down`, a clause about what is down already, if there is one.
pub(super) fn summary(
    tolerance: &FaultTolerance<'_>,
    down: Option<String>,
    machines: usize,
    names: &Names,
    titles: &SiteTitles,
) -> String {
    let FaultTolerance { single, pairs, .. } = tolerance;
    let (fresh, remaining, exceptions) = match (single.len(), pairs.len()) {
        (0, 0) if machines > 2 => {
            ("Any two machines may fail at once", "any two may fail at once", String::new())
        }
        (0, 0) => ("No machine is needed", "none is needed", String::new()),
        (0, _) => {
            let pairs = pairs.iter().map(|((one, other), needs)| {
                (format!("{} and {}", names.short(*one), names.short(*other)), needs)
            });
            let named = named(pairs, "two machines", "on those two", titles);
            ("Any one machine may fail", "any one may fail", format!(", but not both of {named}"))
        }
        (count, _) => {
            let single = single.iter().map(|(node, needs)| (names.short(*node), needs));
            let named = named(single, "one machine", "on it", titles);
            match machines {
                1 => ("The only machine may not fail", "none may fail", format!(": {named}")),
                _ if machines == count => {
                    ("No machine may fail", "none may fail", format!(": {named}"))
                }
                _ => ("Any one machine may fail", "any one may fail", format!(", except {named}")),
            }
        }
    };
    match down {
        Some(down) => {
            format!("Right now, {down}. Of the machines that are up, {remaining}{exceptions}")
        }
        None => format!("{fresh}{exceptions}"),
    }
}

/// Lists machines with their first need. Those that meet the same need at several sites are counted as `some`.
fn named<'n, 'a: 'n>(
    machines: impl Iterator<Item = (String, &'n BTreeSet<SiteNeed<'a>>)>,
    some: &str,
    there: &str,
    titles: &SiteTitles,
) -> String {
    let (mut named, mut at_sites) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (name, needs) in machines {
        match needs.first() {
            Some((need, Some(site))) => at_sites.entry(need).or_default().push((name, *site)),
            Some((need, None)) => named.push(format!("{name}: {}", dependence(need, there))),
            None => {}
        }
    }
    let alike = at_sites.into_iter().map(|(need, machines)| {
        // A quorum depends on several machines of each site.
        let sites: BTreeSet<_> = machines.iter().map(|(_, site)| *site).collect();
        let names: Vec<&str> = machines.iter().map(|(name, _)| name.as_str()).collect();
        let place = match sites.first() {
            Some(site) if sites.len() == 1 => {
                format!("{} at {}", names.join(", or "), titles.title(site.label, site.name))
            }
            _ => format!("{some} at each of {} sites", sites.len()),
        };
        format!("{place}: {}", dependence(need, there))
    });
    let mut all: Vec<String> = alike.chain(named).collect();
    if all.len() > MAX_NAMED {
        let more = all.split_off(MAX_NAMED).len();
        all.push(format!("and {more} more"));
    }
    all.join("; ")
}

/// Describes how `need` depends on the machines that `there` names.
pub(super) fn dependence(need: &Need, there: &str) -> String {
    match need {
        Need::Store(id) => format!("{}'s store {} is {there}", id.app, id.name),
        Need::Quorum(id) => format!("{}'s store {} needs a replica {there}", id.app, id.name),
        Need::Component(id) => format!("{id} can only run {there}"),
        Need::Files(id) => format!("the files of {id} are only {there}"),
        Need::Provider(id) => format!("{id} is only served {there}"),
        Need::Http(app) => format!("{app} answers HTTP only {there}"),
    }
}

/// Describes a need that no machine meets.
pub(super) fn missing(need: &Need) -> String {
    match need {
        Need::Store(id) => {
            format!("the machine with {}'s store {} is unreachable", id.app, id.name)
        }
        Need::Quorum(id) => format!("{}'s store {} has too few replicas to serve", id.app, id.name),
        Need::Component(id) => format!("no machine carries the labels of {id}"),
        Need::Files(id) => format!("no machine has the files of {id}"),
        Need::Provider(id) => format!("no machine carries the labels of {id}"),
        Need::Http(app) => format!("no machine answers HTTP for {app}"),
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::NodeId;
    use wattle_mesh_core::deployment::SiteRef;

    use super::*;

    #[test]
    fn the_first_sentence_names_what_is_down_or_else_the_machine_that_must_not_fail() {
        let [one, other, third] = [1, 2, 3].map(|byte| NodeId::from_bytes([byte; 32]));
        let names: Names = [(one, "db-1".to_owned())].into_iter().collect();
        let (db, short) = (names.short(one), names.short(other));
        let store = |site| BTreeSet::from([(Need::Store("shop/carts".parse().unwrap()), site)]);
        let web = BTreeSet::from([(Need::Component("shop/web".parse().unwrap()), None)]);
        let said = |tolerance: &FaultTolerance<'_>, machines| {
            summary(tolerance, None, machines, &names, &SiteTitles::default())
        };

        let mut tolerance = FaultTolerance::default();
        assert_eq!(said(&tolerance, 4), "Any two machines may fail at once");
        tolerance.pairs.insert((one, other), web.clone());
        assert_eq!(
            said(&tolerance, 4),
            format!(
                "Any one machine may fail, but not both of {db} and {short}: shop/web can only run on those two"
            )
        );
        tolerance.single.insert(one, store(None));
        assert_eq!(
            said(&tolerance, 4),
            format!("Any one machine may fail, except {db}: shop's store carts is on it")
        );
        assert!(said(&tolerance, 1).starts_with("The only machine may not fail: db-1 "));
        tolerance.single.extend([(other, web.clone()), (third, web)]);
        assert!(said(&tolerance, 3).starts_with("No machine may fail: db-1 "));

        let at = |name| store(Some(SiteRef { label: "cell", name }));
        tolerance.single = [(one, at("north")), (other, at("south"))].into();
        assert_eq!(
            summary(
                &tolerance,
                Some("shop fails at west".into()),
                5,
                &names,
                &SiteTitles::default()
            ),
            "Right now, shop fails at west. Of the machines that are up, any one may fail, except one machine at \
             each of 2 sites: shop's store carts is on it"
        );
    }
}
