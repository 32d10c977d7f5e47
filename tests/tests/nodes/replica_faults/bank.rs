//! The transfers that clients have sent to the SQL database, and the checks of its books.

use std::collections::BTreeSet;

pub(super) const ACCOUNTS: usize = 5;
pub(super) const BALANCE: i64 = 1000;

#[derive(Debug, Clone, Copy)]
pub(super) struct Transfer {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) amount: i64,
}

#[derive(Default)]
pub(super) struct Bank {
    /// The transfers that were begun. The index is the id.
    sent: Vec<Transfer>,
    acknowledged: BTreeSet<usize>,
    /// The greatest number of transfers that an audit has shown.
    audited: usize,
    audits: usize,
    violations: Vec<String>,
}

impl Bank {
    /// Returns the id of the transfer.
    pub(super) fn begin(&mut self, transfer: Transfer) -> usize {
        self.sent.push(transfer);
        self.sent.len() - 1
    }

    pub(super) fn acknowledge(&mut self, id: usize) {
        self.acknowledged.insert(id);
    }

    /// The number of transfers that a read which begins now must see.
    pub(super) fn floor(&self) -> usize {
        self.audited.max(self.acknowledged.len())
    }

    /// Checks the response to an audit that began at `floor`.
    pub(super) fn audit(&mut self, floor: usize, response: &str) {
        let [total, count] = numbers(response)[..] else { panic!("not an audit: {response}") };
        let count = usize::try_from(count).unwrap();
        if total != BALANCE * ACCOUNTS as i64 {
            self.violations.push(format!("the balances add up to {total}"));
        }
        if count < floor {
            self.violations.push(format!("a stale audit shows {count} of {floor} transfers"));
        }
        self.audited = self.audited.max(count);
        self.audits += 1;
    }

    /// Checks the books, which were read after the last acknowledgement.
    pub(super) fn close(&mut self, response: &str) {
        let (balances, ids) = response.split_once('/').unwrap();
        let (mut expected, mut booked) = ([BALANCE; ACCOUNTS], BTreeSet::new());
        for id in numbers(ids) {
            let id = usize::try_from(id).unwrap();
            let Transfer { from, to, amount } = self.sent[id];
            expected[from] -= amount;
            expected[to] += amount;
            if !booked.insert(id) {
                self.violations.push(format!("transfer {id} was applied twice"));
            }
        }
        let lost: Vec<_> = self.acknowledged.difference(&booked).collect();
        if !lost.is_empty() {
            self.violations.push(format!("acknowledged transfers are lost: {lost:?}"));
        }
        if numbers(balances) != expected {
            self.violations.push(format!("the balances are {balances}, and not {expected:?}"));
        }
    }

    /// The number of acknowledged transfers, of the other ones, and of audits.
    pub(super) fn counts(&self) -> (usize, usize, usize) {
        (self.acknowledged.len(), self.sent.len() - self.acknowledged.len(), self.audits)
    }

    pub(super) fn violations(&self) -> &[String] {
        &self.violations
    }
}

fn numbers(text: &str) -> Vec<i64> {
    text.split_whitespace().map(|number| number.parse().unwrap()).collect()
}
