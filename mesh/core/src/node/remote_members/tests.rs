use super::*;
use crate::cells::author::draft;
use crate::cells::listing::ListedNode;

const WALL: UnixMillis = UnixMillis(1_800_000_000_000);

fn id(byte: u8) -> NodeId {
    NodeId::from_bytes([byte; 32])
}

/// A summary by the first of `nodes`.
fn summary(cell: &str, nodes: &[(u8, Presence)]) -> (CellName, NodeId, Arc<Summary>) {
    let listed = |(byte, presence): &(u8, Presence)| {
        let (labels, serves) = Default::default();
        let member = CellMember { node: id(*byte), addresses: Vec::new(), labels, serves };
        ListedNode { member, sighting: Sighting { presence: *presence, at: Some(WALL) } }
    };
    let (cell, writer) = (cell.parse().unwrap(), id(nodes[0].0));
    let (summary, _) = draft(&cell, writer, nodes.iter().map(listed).collect());
    (cell, writer, Arc::new(summary))
}

/// Merges summaries that were written at the start, and returns the changed nodes.
fn merge(
    members: &mut RemoteMembers,
    seconds: u64,
    all: &[&(CellName, NodeId, Arc<Summary>)],
) -> Vec<NodeId> {
    let (written, is_young) = (WALL, seconds < 1800);
    let known = all.iter().map(|(cell, writer, summary)| KnownSummary {
        cell,
        summary,
        writer: *writer,
        written,
        is_young,
    });
    let mut changed = members.merge(WALL.plus(Duration::from_secs(seconds)), known, |_| true);
    changed.sort();
    changed.dedup();
    changed
}

#[test]
fn only_the_changed_cell_is_rebuilt_and_an_old_summary_proves_no_liveness() {
    use Presence::{Down, Left, Up};
    let mut members = RemoteMembers::default();
    let (north, south) = (summary("north", &[(1, Up), (2, Up)]), summary("south", &[(3, Up)]));
    merge(&mut members, 0, &[&north, &south]);
    assert_eq!(merge(&mut members, 1, &[&north, &south]), []);
    let north = summary("north", &[(1, Up), (2, Down), (4, Left)]);
    assert_eq!(merge(&mut members, 2, &[&north, &south]), [1, 2, 4].map(id));
    let statuses = |members: &RemoteMembers| -> Vec<_> {
        let shown = members.iter().filter(|(_, member)| !member.is_gone());
        shown.map(|(_, member)| member.status().name()).collect()
    };
    assert_eq!(statuses(&members), ["alive", "unreachable", "alive", "left"]);
    merge(&mut members, 60, &[&north, &south]);
    assert_eq!(statuses(&members), ["alive", "unreachable", "alive"]);
    merge(&mut members, 90 * 86_400, &[&north, &south]);
    assert_eq!(statuses(&members), ["unreachable"; 3]);
}

#[test]
fn a_node_that_has_moved_belongs_to_the_cell_in_which_it_is_alive() {
    let mut members = RemoteMembers::default();
    let north = summary("north", &[(1, Presence::Up), (2, Presence::Down)]);
    let south = summary("south", &[(2, Presence::Up)]);
    merge(&mut members, 0, &[&north, &south]);
    assert_eq!(members.get(id(2)).unwrap().cell().as_str(), "south");
    merge(&mut members, 0, &[&north]);
    assert_eq!(members.get(id(2)).unwrap().cell().as_str(), "north");
}

#[test]
fn a_node_that_has_moved_and_stopped_does_not_return_to_the_cell_in_which_it_was_alone() {
    let north = summary("north", &[(1, Presence::Up)]);
    let south = summary("south", &[(1, Presence::Left)]);
    let later = WALL.plus(Duration::from_secs(300));
    for all in [[(&north, WALL), (&south, later)], [(&south, later), (&north, WALL)]] {
        let known = all.into_iter().map(|((cell, writer, summary), written)| KnownSummary {
            cell,
            summary,
            writer: *writer,
            written,
            is_young: true,
        });
        let mut members = RemoteMembers::default();
        members.merge(later, known, |_| true);
        assert_eq!(members.get(id(1)).unwrap().cell().as_str(), "south");
    }
}

#[test]
fn a_cell_is_split_while_two_writers_contradict_each_other() {
    let mut members = RemoteMembers::default();
    let mut splits = |seconds, writer, other| {
        let north = summary("north", &[(writer, Presence::Up), (other, Presence::Down)]);
        merge(&mut members, seconds, &[&north]);
        members.split_cells().count()
    };
    assert_eq!([splits(0, 1, 2), splits(30, 2, 1), splits(60, 1, 2)], [0, 0, 1]);
    assert_eq!([splits(90, 1, 2), splits(200, 1, 2)], [1, 0]);
}
