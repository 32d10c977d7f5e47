//! Unmaps the program's code after the start. Half of the pages that a start touches are never needed again, and the others
//! come back from the page cache.

use std::ops::Range;

use rustix::mm::{Advice, madvise};

/// A failure only leaves the pages resident.
pub(super) fn release() {
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    let Some(code) = code_mapping(&maps, release as fn() as usize) else { return };
    #[expect(unsafe_code, reason = "no library offers this")]
    // SAFETY: the mapping is a file's and is not writable, so the kernel maps the same bytes again on their next use.
    let released = unsafe { madvise(code.start as *mut _, code.len(), Advice::LinuxDontNeed) };
    if let Err(error) = released {
        tracing::debug!(%error, "can't release the code of the start");
    }
}

/// The mapping that contains `address`, if it is read-only code from a file (proc_pid_maps(5)).
fn code_mapping(maps: &str, address: usize) -> Option<Range<usize>> {
    maps.lines().find_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let [range, "r-xp", _, _, inode, _, ..] = fields[..] else { return None };
        let (start, end) = range.split_once('-')?;
        let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        (inode != "0" && range.contains(&address)).then_some(range)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_read_only_code_from_a_file_is_released() {
        let maps = "1000-2000 r--p 00000000 fe:00 7 /usr/bin/wattle\n\
                    2000-3000 r-xp 00001000 fe:00 7 /usr/bin/wattle (deleted)\n\
                    3000-4000 rwxp 00002000 fe:00 7 /usr/bin/wattle\n\
                    4000-5000 r-xp 00000000 00:00 0 [anon:unpacked]\n";
        let found = [0x1800, 0x2800, 0x3800, 0x4800].map(|address| code_mapping(maps, address));
        assert_eq!(found, [None, Some(0x2000..0x3000), None, None]);
    }
}
