//! Times repeated operations on two sides, and compares them.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Error, Result};
use futures::future::BoxFuture;

use crate::load::{self, Exchange};
use crate::node::Node;
use crate::report::{Comparison, Target};
use crate::statistics::{Latencies, grouped, median, micros, nanos_since, rate};

/// One round of one side.
pub(crate) struct Timed {
    /// The total time.
    pub(crate) all: Duration,
    /// The nanoseconds of each operation.
    pub(crate) each: Vec<u64>,
}

impl Timed {
    /// Creates a round from the total time of `count` operations, each of which counts with the mean.
    pub(crate) fn together(count: u32, all: Duration) -> Self {
        let mean = all.as_nanos() / u128::from(count.max(1));
        Self { all, each: vec![u64::try_from(mean).unwrap_or(u64::MAX); count as usize] }
    }

    /// Repeats an HTTP `exchange` on several connections.
    pub(crate) async fn requests(
        server: SocketAddr,
        exchange: Exchange,
        connections: usize,
        time: Duration,
    ) -> Result<Self> {
        let load = load::put(server, exchange, connections, time).await?;
        let all = Duration::from_secs_f64(load.times.len() as f64 / load.rate);
        Ok(Self { all, each: load.times })
    }

    /// Makes `tasks` concurrent calls of a component's `function`. Each returns a list of nanoseconds, or an error.
    pub(crate) async fn calls(
        node: &Node,
        component: &str,
        function: &str,
        tasks: u32,
        arguments: impl Fn(u32) -> String,
    ) -> Result<Self> {
        let begun = Instant::now();
        let calls = (0..tasks).map(|task| {
            let arguments = arguments(task);
            async move { node.call(component, function, &arguments).await }
        });
        let lists = futures::future::try_join_all(calls).await?;
        let all = begun.elapsed();
        let mut each = Vec::new();
        for list in lists {
            let numbers = list.strip_prefix("ok([").and_then(|rest| rest.strip_suffix("])"));
            let numbers = numbers.with_context(|| format!("`{function}` gave back {list}"))?;
            for number in numbers.split(',') {
                each.push(number.trim().parse()?);
            }
        }
        Ok(Self { all, each })
    }

    /// Runs all `clients` concurrently, each repeating `operation` `times` times.
    pub(crate) async fn repeat<C, F>(clients: Vec<C>, times: u32, operation: F) -> Result<Self>
    where
        C: Send + 'static,
        F: for<'c> Fn(&'c mut C) -> BoxFuture<'c, Result<()>> + Clone + Send + Sync + 'static,
    {
        let begun = Instant::now();
        let tasks = clients.into_iter().map(|mut client| {
            let operation = operation.clone();
            tokio::spawn(async move {
                let mut each = Vec::with_capacity(times as usize);
                for _ in 0..times {
                    let begun = Instant::now();
                    operation(&mut client).await?;
                    each.push(nanos_since(begun));
                }
                Ok::<_, Error>(each)
            })
        });
        let mut each = Vec::new();
        for task in tasks.collect::<Vec<_>>() {
            each.extend(task.await??);
        }
        Ok(Self { all: begun.elapsed(), each })
    }
}

/// The format in which a helper process reports its timings.
impl fmt::Display for Timed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.all.as_nanos())?;
        self.each.iter().try_for_each(|nanos| write!(f, " {nanos}"))
    }
}

impl FromStr for Timed {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut numbers = text.split(' ').map(str::parse::<u64>);
        let all = numbers.next().context("nothing was measured")??;
        Ok(Self { all: Duration::from_nanos(all), each: numbers.collect::<Result<_, _>>()? })
    }
}

/// The timings of one side over all rounds.
#[derive(Default)]
pub(crate) struct Rounds {
    rates: Vec<f64>,
    times: Latencies,
}

impl Rounds {
    fn add(&mut self, round: Timed) {
        self.rates.push(rate(round.each.len() as u64, round.all));
        self.times.round(round.each);
    }

    /// Operations in a second.
    pub(crate) fn rate(&self) -> f64 {
        median(&self.rates)
    }

    pub(crate) fn times(&self) -> &Latencies {
        &self.times
    }
}

/// Runs both sides alternately, ours first. The baseline may be missing. The first round only warms up.
pub(crate) async fn in_turns(
    rounds: u32,
    ours: impl AsyncFn() -> Result<Timed>,
    theirs: impl AsyncFn() -> Result<Option<Timed>>,
) -> Result<[Rounds; 2]> {
    let [mut our_rounds, mut their_rounds] = [(); 2].map(|()| Rounds::default());
    for round in 0..=rounds {
        let (our_round, their_round) = (ours().await?, theirs().await?);
        if round > 0 {
            our_rounds.add(our_round);
            their_round.into_iter().for_each(|round| their_rounds.add(round));
        }
    }
    Ok([our_rounds, their_rounds])
}

/// Compares rates if the target is a minimum, and latencies otherwise. `missing` explains a missing baseline.
pub(crate) fn compared(
    what: &'static str,
    [ours, theirs]: &[Rounds; 2],
    target: Target,
    missing: &str,
) -> Comparison {
    let is_rate = matches!(target, Target::AtLeast(_));
    let figure = |side: &Rounds| if is_rate { side.rate() } else { side.times.p50() };
    let text = |figure: f64| if is_rate { grouped(figure) } else { micros(figure) };
    let is_there = !theirs.rates.is_empty();
    let (ours, theirs) = (figure(ours), figure(theirs));
    let found = match target {
        Target::AtMost(_) | Target::AtLeast(_) => ours / theirs,
        Target::MoreAtMost(_) => (ours - theirs) / 1e3,
        Target::Within(_) => ours / 1e3,
        Target::Below(..) | Target::Above(..) => ours,
    };
    Comparison {
        what,
        ours: text(ours),
        theirs: if is_there { text(theirs) } else { missing.into() },
        found: is_there.then_some(found),
        target,
    }
}
