//! The handlers of an app: its routes, subscriptions and timers, by which outcomes are counted.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{App, HttpRoute};
use crate::id::{Digest, LocalName, Subject, SubjectPattern};

/// One kind of work of an app. It stays the same if another component takes the work over.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Handler {
    /// The requests for a route. Reads and writes count separately, so that health checks don't hide failing sales.
    Route {
        /// The host and the path.
        address: String,
        /// Whether the methods are those that change something.
        is_write: bool,
    },
    /// The messages of a consumer group.
    Subscription(LocalName),
    /// A timer.
    Timer(LocalName),
    /// The calls that a component gets from others, and its WebSocket events.
    Calls(LocalName),
}

/// A short name of a [`Handler`] within its app, for records and labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HandlerKey(pub u32);

impl Handler {
    /// Its short name. Nodes of different versions compare these, so the encoding never changes.
    pub fn key(&self) -> HandlerKey {
        let text = match self {
            Self::Route { address, is_write: false } => format!("read {address}"),
            Self::Route { address, is_write: true } => format!("write {address}"),
            Self::Subscription(group) => format!("group {group}"),
            Self::Timer(name) => format!("timer {name}"),
            Self::Calls(component) => format!("calls {component}"),
        };
        let start = Digest::of(text.as_bytes()).as_bytes().first_chunk().copied();
        HandlerKey(u32::from_be_bytes(start.unwrap_or_default()))
    }
}

/// A plural noun, such as `messages of the group sales`.
impl fmt::Display for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Route { address, is_write: false } => write!(f, "requests that read {address}"),
            Self::Route { address, is_write: true } => {
                write!(f, "requests that write to {address}")
            }
            Self::Subscription(group) => write!(f, "messages of the group {group}"),
            Self::Timer(name) => write!(f, "runs of the timer {name}"),
            Self::Calls(component) => write!(f, "calls of {component}"),
        }
    }
}

/// The input of one call of a component.
#[derive(Debug, Clone, Copy)]
pub enum Work<'a> {
    /// An HTTP request.
    Request {
        /// Its host, without a port.
        host: &'a str,
        /// Its path.
        path: &'a str,
        /// Whether its method is one that changes something.
        is_write: bool,
    },
    /// A message with this subject.
    Message(&'a str),
    /// A run of the timer with this name.
    Timer(&'a str),
    /// Anything else.
    Call,
}

/// The handlers of one component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComponentHandlers {
    /// The first is [`Handler::Calls`].
    all: Vec<Handler>,
    /// The most exact first, each with the positions of its reads and its writes in `all`.
    routes: Vec<(HttpRoute, usize, usize)>,
    subjects: Vec<(SubjectPattern, usize)>,
}

impl ComponentHandlers {
    /// The handlers of `component` in `app`.
    pub fn of(app: &App, component: &LocalName) -> Self {
        let all = vec![Handler::Calls(component.clone())];
        let mut this = Self { all, routes: Vec::new(), subjects: Vec::new() };

        for route in app.http.iter().filter(|route| route.component == *component) {
            let address = format!("{}{}", route.host.as_deref().unwrap_or_default(), route.path);
            let reads = this.add(Handler::Route { address: address.clone(), is_write: false });
            let writes = this.add(Handler::Route { address, is_write: true });
            this.routes.push((route.clone(), reads, writes));
        }
        this.routes.sort_by_key(|(route, ..)| std::cmp::Reverse(route.exactness()));

        for subscription in app.subscriptions.iter().filter(|one| one.component == *component) {
            let position = this.add(Handler::Subscription(subscription.group.clone()));
            let patterns = subscription.subjects.iter().map(SubjectPattern::for_any_site);
            this.subjects.extend(patterns.map(|pattern| (pattern, position)));
        }

        for timer in app.timers.iter().filter(|timer| timer.component == *component) {
            this.add(Handler::Timer(timer.name.clone()));
        }
        this
    }

    /// All of them.
    pub fn all(&self) -> &[Handler] {
        &self.all
    }

    /// The position in [`Self::all`] of the handler that `work` counts for.
    pub fn position(&self, work: Work<'_>) -> usize {
        let found = match work {
            Work::Request { host, path, is_write } => {
                let found = self.routes.iter().find(|(route, ..)| route.matches(host, path));
                found.map(|(_, reads, writes)| if is_write { *writes } else { *reads })
            }
            Work::Message(subject) => self.group_of(subject),
            Work::Timer(name) => self
                .all
                .iter()
                .position(|one| matches!(one, Handler::Timer(timer) if timer.as_str() == name)),
            Work::Call => None,
        };
        found.unwrap_or(0)
    }

    fn group_of(&self, subject: &str) -> Option<usize> {
        let (_, first) = self.subjects.first()?;
        // Most components have one group, and their subjects need not be parsed.
        if self.subjects.iter().all(|(_, position)| position == first) {
            return Some(*first);
        }

        let subject: Subject = subject.parse().ok()?;
        let found = self.subjects.iter().find(|(pattern, _)| pattern.matches(&subject));
        found.map(|(_, position)| *position)
    }

    fn add(&mut self, handler: Handler) -> usize {
        self.all.iter().position(|known| *known == handler).unwrap_or_else(|| {
            self.all.push(handler);
            self.all.len() - 1
        })
    }
}

impl App {
    /// All handlers, each with its component.
    pub fn handlers(&self) -> impl Iterator<Item = (&LocalName, Handler)> {
        self.components.keys().flat_map(|name| {
            ComponentHandlers::of(self, name).all.into_iter().map(move |handler| (name, handler))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::SubscriptionSpec;

    #[test]
    fn work_counts_for_its_most_exact_route_or_its_group() {
        let web: LocalName = "web".parse().unwrap();
        let mut app = App::new("shop".parse().unwrap());
        app.http = ["/...", "/sales/..."].map(|it| HttpRoute::from_pattern(web.clone(), it)).into();
        let subscribe = |(group, subject): (&str, &str)| SubscriptionSpec {
            component: web.clone(),
            subjects: vec![subject.parse().unwrap()],
            group: group.parse().unwrap(),
            provider: None,
            inbox: None,
            retries: Default::default(),
        };
        app.subscriptions = [("prices", "prices.>"), ("stock", "stock.*")].map(subscribe).into();

        let handlers = ComponentHandlers::of(&app, &web);
        let request = |path, is_write| Work::Request { host: "a", path, is_write };
        for (work, expected) in [
            (request("/health", false), "requests that read /"),
            (request("/sales/7", true), "requests that write to /sales"),
            (Work::Message("stock.milk"), "messages of the group stock"),
            (Work::Message("other"), "calls of web"),
            (Work::Timer("gone"), "calls of web"),
        ] {
            assert_eq!(handlers.all()[handlers.position(work)].to_string(), expected);
        }
    }

    #[test]
    fn the_key_of_a_handler_never_changes() {
        assert_eq!(Handler::Timer("poll".parse().unwrap()).key(), HandlerKey(0x00fd_ebbe));
    }
}
