//! Finds the user who invoked sudo.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A user of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) home: PathBuf,
    /// The user id and the group id.
    pub(super) ids: (u32, u32),
}

impl Account {
    /// The user who runs this process through sudo. `None` if `home` (`$HOME`) is another user's.
    pub(super) fn behind_sudo(home: Option<&Path>) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            return None;
        }
        let number = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
        let account = number("SUDO_UID").filter(|id| *id != 0).and_then(Self::of)?;
        // `$HOME` is root's or the user's own, depending on sudo's configuration.
        let is_usual =
            |home: &Path| home == account.home || Self::of(0).is_some_and(|root| root.home == home);
        home.is_none_or(is_usual).then_some(account)
    }

    fn of(id: u32) -> Option<Self> {
        // Use the system's own lookup (nsswitch.conf): not every user is listed in /etc/passwd.
        let output = Command::new("getent").args(["passwd", &id.to_string()]).output().ok()?;
        Self::read(&String::from_utf8(output.stdout).ok()?)
    }

    /// Reads a line of passwd(5).
    fn read(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.trim_end().split(':').collect();
        let [_, _, user, group, _, home, _] = fields.as_slice() else { return None };
        let home = Some(PathBuf::from(home)).filter(|home| home.is_absolute())?;
        Some(Self { home, ids: (user.parse().ok()?, group.parse().ok()?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_is_a_line_of_passwd() {
        let account = Account::read("ann:x:1000:1001:Ann,,,:/home/ann:/bin/bash\n").unwrap();
        assert_eq!(account, Account { home: "/home/ann".into(), ids: (1000, 1001) });
        for bad in [
            "",
            "ann:x:1000:1001:Ann:/home/ann",
            "ann:x:y:1001:Ann:/home/ann:/bin/sh",
            "a:x:1:1::home:/bin/sh",
        ] {
            assert_eq!(Account::read(bad), None, "{bad}");
        }
    }
}
