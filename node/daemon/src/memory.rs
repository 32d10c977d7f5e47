//! A component's share of the machine's memory.

use wattle_node_local::system::total_memory;

/// The linear memory that a component may use on any machine, in bytes.
const MIN_SHARE: usize = 512 << 20;

/// The linear memory that all instances of a component may have together, in bytes, if one may have `limit`: a quarter
/// of the machine's RAM, or up to half of it for a single large instance.
pub(crate) fn memory_of_one(limit: usize) -> usize {
    share(usize::try_from(total_memory()).unwrap_or(usize::MAX), limit)
}

fn share(ram: usize, limit: usize) -> usize {
    limit.clamp(ram / 4, ram / 2).max(MIN_SHARE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_limit_raises_a_components_share_to_half_of_the_ram_at_most() {
        let share = |ram: usize, limit: usize| share(ram << 20, limit << 20) >> 20;
        assert_eq!([64, 1500, 4096].map(|limit| share(4096, limit)), [1024, 1500, 2048]);
        assert_eq!([64, 1024].map(|limit| share(512, limit)), [512, 512]);
    }
}
