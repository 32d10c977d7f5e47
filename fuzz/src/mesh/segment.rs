//! The stamped effects of a store, and the segments in which its followers keep them.

use std::collections::BTreeSet;

use wattle_contracts::wire;
use wattle_mesh_core::following::{
    Catalog, Change, EffectStamp, Progress, RunId, Segment, SegmentName,
};

/// Reads `data` as an effect, as a segment, and as the listing of an archive.
pub fn holds(data: &[u8]) {
    if let Some(change) = Change::of(1, data.to_vec().into()) {
        assert_eq!(Change::of(1, change.point.stamp.on(&change.effect)), Some(change));
    }

    if let Ok(segment) = wire::decode::<Segment>(data)
        && let Some(name) = SegmentName::new(RunId::default(), &segment, 0)
    {
        assert_eq!(SegmentName::parse(&name.to_string()).unwrap().to_string(), name.to_string());
        assert_eq!(segment.clone().rest_after(&segment.from), Some(segment));
    }

    let names: Vec<_> =
        String::from_utf8_lossy(data).lines().filter_map(SegmentName::parse).collect();
    let catalog = Catalog::new(0, names.clone(), &BTreeSet::new());
    assert_eq!(catalog.names().count(), names.len());
    assert!(catalog.periods().is_sorted());
}

/// One input of each kind.
pub fn seeds() -> Vec<Vec<u8>> {
    let effect = EffectStamp::default().on(b"effect");
    let changes = Vec::from_iter(Change::of(1, effect.clone()));
    let segment = Segment::of_changes(Progress::default(), changes, 5);
    let name = SegmentName::new(RunId::default(), &segment, 0).unwrap();
    vec![effect.to_vec(), wire::encode(&segment).unwrap(), name.to_string().into_bytes()]
}
