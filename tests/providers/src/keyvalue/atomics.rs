//! The optional parts of the suite. A store passes each completely, or refuses it without changing anything.

use KeyValueReply::{Done, Exists, Failed, Mismatch, Number, Signed, TimeToLive, Value, Values};
use futures::future::join_all;

use super::*;

const BUCKET: &str = "atomics";
pub(super) const HOUR: u64 = 3_600_000;

fn key() -> String {
    "k".into()
}

fn set(value: &str) -> Op {
    Op::Set(key(), value.into())
}

fn swap(expected: Option<&str>, value: &str) -> Op {
    Op::Swap { key: key(), expected: expected.map(Into::into), value: value.into() }
}

pub(super) fn set_expiring(key: &str, value: &str, ttl_millis: u64) -> Op {
    Op::SetExpiring { key: key.into(), value: value.into(), ttl_millis }
}

fn expire(ttl_millis: Option<u64>) -> Op {
    Op::Expire { key: key(), ttl_millis }
}

impl Tested<'_> {
    /// Whether the store has negative increments, compare-and-swap and expiry. It leaves the store unchanged.
    pub(super) async fn atomics(&self, name: &str) -> [&'static str; 3] {
        let counts_down = self.accepts(Op::Decrement(key(), 1)).await;
        let swaps = self.accepts(swap(None, "")).await;
        let expires = self.accepts(set_expiring("k", "", HOUR)).await;
        if counts_down {
            self.counts_down(name).await;
        }
        if swaps {
            self.swaps(name).await;
        }
        if expires {
            self.expires(name, swaps).await;
        }
        self.is_cleared_by_pages(BUCKET).await;
        [counts_down, swaps, expires].map(|has| if has { "yes" } else { "refused" })
    }

    async fn accepts(&self, operation: Op) -> bool {
        let is_accepted = !matches!(self.ask(BUCKET, operation).await, Failed(_));
        assert_eq!(self.ask(BUCKET, Op::Exists(key())).await, Exists(is_accepted));
        assert_eq!(self.ask(BUCKET, Op::Delete(key())).await, Done);
        is_accepted
    }

    async fn expect(&self, name: &str, steps: Vec<(Op, KeyValueReply)>) {
        for (operation, expected) in steps {
            assert_eq!(
                self.ask(BUCKET, operation.clone()).await,
                expected,
                "{name}: {operation:?}"
            );
        }
    }

    async fn counts_down(&self, name: &str) {
        let steps = vec![
            (Op::Decrement(key(), 5), Signed(-5)),
            (Op::Get(key()), Value(Some("-5".into()))),
            (Op::Increment(key(), 1), Signed(-4)),
            (Op::Increment(key(), 6), Number(2)),
            (Op::Decrement(key(), 2), Number(0)),
            (Op::Decrement(key(), 1 << 63), Signed(i64::MIN)),
        ];
        self.expect(name, steps).await;
        for value in [i64::MIN.to_string().as_str(), "-", "1.5"] {
            self.expect(name, vec![(set(value), Done)]).await;
            assert!(matches!(self.ask(BUCKET, Op::Decrement(key(), 1)).await, Failed(_)), "{name}");
            let unchanged = (Op::Get(key()), Value(Some(value.into())));
            self.expect(name, vec![unchanged, (Op::Delete(key()), Done)]).await;
        }
    }

    async fn swaps(&self, name: &str) {
        let steps = vec![
            (swap(Some(""), "a"), Mismatch(None)),
            (swap(None, ""), Done),
            (swap(None, "a"), Mismatch(Some(Vec::new()))),
            (swap(Some(""), "a\0é"), Done),
            (swap(Some("a"), "b"), Mismatch(Some("a\0é".into()))),
            (Op::Delete(key()), Done),
        ];
        self.expect(name, steps).await;
        // Of concurrent swaps, exactly one wins, and the others see its value.
        let mut current: Option<String> = None;
        for round in 0..2 {
            let values: Vec<String> = (0..4).map(|turn| format!("{round}.{turn}")).collect();
            let swaps =
                values.iter().map(|value| self.ask(BUCKET, swap(current.as_deref(), value)));
            let replies = join_all(swaps).await;
            let winner = &values[replies.iter().position(|reply| *reply == Done).unwrap()];
            let lost = Mismatch(Some(winner.clone().into()));
            assert_eq!(
                replies.iter().filter(|reply| **reply == lost).count(),
                3,
                "{name}: {replies:?}"
            );
            current = Some(winner.clone());
        }
        self.expect(name, vec![(Op::Delete(key()), Done)]).await;
    }

    async fn expires(&self, name: &str, swaps: bool) {
        let permanent = || (Op::TimeToLive(key()), TimeToLive(Some(None)));
        let mut steps = vec![
            (Op::TimeToLive(key()), TimeToLive(None)),
            (expire(Some(HOUR)), Exists(false)),
            (expire(None), Exists(false)),
            (set_expiring("k", "1", KeyValueRequest::MAX_TTL_MILLIS), Done),
            (set("1"), Done),
            permanent(),
            (expire(None), Exists(true)),
            (expire(Some(HOUR)), Exists(true)),
            (Op::SetMany(vec![(key(), "1".into())]), Done),
            permanent(),
            (set_expiring("k", "1", HOUR), Done),
            (expire(None), Exists(true)),
            permanent(),
            (expire(Some(HOUR)), Exists(true)),
            (Op::Increment(key(), 1), Number(2)),
        ];
        steps.extend(swaps.then(|| (swap(Some("2"), "3"), Done)));
        self.expect(name, steps).await;
        let left = self.ask(BUCKET, Op::TimeToLive(key())).await;
        assert!(
            matches!(left, TimeToLive(Some(Some(left))) if (HOUR / 2..=HOUR).contains(&left)),
            "{name}: {left:?}"
        );
        assert!(matches!(self.ask(BUCKET, expire(Some(0))).await, Failed(_)), "{name}");

        self.expect(
            name,
            vec![(set_expiring("n", "text", 1), Done), (expire(Some(1)), Exists(true))],
        )
        .await;
        self.until_missing(BUCKET, "k").await;
        let steps = vec![
            (Op::Get(key()), Value(None)),
            (Op::GetMany(vec![key()]), Values(vec![None])),
            (Op::TimeToLive(key()), TimeToLive(None)),
            (expire(None), Exists(false)),
            (Op::Increment("n".into(), 1), Number(1)),
            (Op::TimeToLive("n".into()), TimeToLive(Some(None))),
        ];
        self.expect(name, steps).await;
        assert_eq!(self.keys(BUCKET).await, ["n"], "{name}");
        assert_eq!(self.buckets().await.get(BUCKET), Some(&1), "{name}");
        let anew = if swaps { swap(None, "new") } else { set("new") };
        self.expect(name, vec![(anew, Done), permanent()]).await;
    }

    /// Waits for a key to expire.
    pub(super) async fn until_missing(&self, bucket: &str, key: &str) {
        let begun = Instant::now();
        while self.ask(bucket, Op::Exists(key.into())).await != Exists(false) {
            assert!(begun.elapsed() < Duration::from_secs(30), "`{key}` does not expire");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}
