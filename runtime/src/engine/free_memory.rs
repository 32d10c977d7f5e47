//! The free memory of the machine, or of this process's container.

use std::fs;
use std::path::Path;

/// The memory available without displacing anything else, in bytes. `None` if the system does not report it.
pub fn free_memory() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok().as_deref().and_then(available);
    [machine, of_group()].into_iter().flatten().min()
}

/// The machine's available memory, including swap space (proc_meminfo(5)).
fn available(meminfo: &str) -> Option<u64> {
    let bytes = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim_end().parse().ok()?;
        Some(kibibytes << 10)
    };
    Some(bytes("MemAvailable:")? + bytes("SwapFree:").unwrap_or(0))
}

/// The memory available to the control group (cgroups(7), version 2), if it has a limit.
fn of_group() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let path = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let folder = Path::new("/sys/fs/cgroup").join(path);
    let number = |name: &str| fs::read_to_string(folder.join(name)).ok()?.trim().parse().ok();
    // Without a limit the value is `max`, which does not parse as a number.
    let (most, used): (u64, u64) = (number("memory.max")?, number("memory.current")?);
    let statistics = fs::read_to_string(folder.join("memory.stat")).unwrap_or_default();
    Some(most.saturating_sub(used.saturating_sub(cached(&statistics))))
}

/// The page cache that the system can reclaim.
fn cached(statistics: &str) -> u64 {
    let line = statistics.lines().find_map(|line| line.strip_prefix("inactive_file "));
    line.and_then(|bytes| bytes.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_free_memory_of_the_system_is_parsed() {
        let text = "MemTotal:        1014508 kB\nMemFree:   1 kB\nMemAvailable:     612344 kB\n";
        assert_eq!(available(text), Some(612_344 << 10));
        assert_eq!(available(&format!("{text}SwapFree: 4 kB\n")), Some(612_348 << 10));
        assert_eq!(available("MemTotal: 1 kB\n"), None);
        assert_eq!(cached("anon 5\ninactive_file 4096\nactive_file 1\n"), 4096);
        assert_eq!(cached(""), 0);
        assert!(free_memory().is_some_and(|bytes| bytes > 1 << 20));
    }
}
