//! The metrics of the bytes on the site's line and on the disk.

use wattle_node_api::CostPart;

use super::{Family, counter};

/// A family is left out if the operating system does not count its bytes.
pub(super) fn families(parts: &[CostPart]) -> impl Iterator<Item = Family> {
    let mut line = counter("line_bytes", "Bytes to and from other sites, by app and store");
    let mut disk = counter("disk_written_bytes", "Bytes written to the disk, by app and store");
    for part in parts {
        let labels = vec![
            ("app", part.app.as_ref().map(ToString::to_string).unwrap_or_default()),
            ("store", part.store.as_ref().map(ToString::to_string).unwrap_or_default()),
        ];
        if let Some(bytes) = part.disk_bytes {
            disk = disk.with(labels.clone(), bytes);
        }
        line = line.with(labels, part.line_bytes);
    }

    let known = [line, disk].into_iter().filter(|family| !family.samples.is_empty());
    known.map(|family| Family { is_summed: true, ..family })
}
