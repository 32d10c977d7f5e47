//! The memory of the machine, and the memory use of this process.

use std::path::Path;

/// The linear memory that a component may use on any machine, in bytes.
const MIN_SHARE: usize = 512 << 20;

/// The linear memory that all instances of a component may have together, in bytes, if one may have `limit`: a quarter
/// of the machine's RAM, or up to half of it for a single large instance.
pub(crate) fn memory_of_one(limit: usize) -> usize {
    let info = rustix::system::sysinfo();
    let ram = (info.totalram as u64).saturating_mul(u64::from(info.mem_unit.max(1)));
    share(usize::try_from(ram).unwrap_or(usize::MAX), limit)
}

fn share(ram: usize, limit: usize) -> usize {
    limit.clamp(ram / 4, ram / 2).max(MIN_SHARE)
}

/// The resident memory of this process, in bytes (proc(5)); 0 if it is unavailable.
pub fn resident_memory() -> u64 {
    let pages = std::fs::read_to_string(Path::new("/proc/self/statm"))
        .ok()
        .and_then(|text| text.split_whitespace().nth(1)?.parse::<u64>().ok());
    pages.unwrap_or(0) * rustix::param::page_size() as u64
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
