//! Route compression: each call route is sent only once per stream.
//!
//! Names make up most of a call's head, and are the same for every call over one link. The first
//! call of a [`CallRoute`] therefore carries it in full, both sides store it in the next slot of a
//! ring of [`MAX_REMEMBERED_ROUTES`], and later calls carry the slot's number. (This is HPACK's
//! dynamic table, RFC 7541, section 2.3.2, without its sizes.) The two rings stay in sync, because
//! frames are read in the order in which they were written.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::codec::WireError;
use crate::call::{CallHeader, CallRoute, Relay, TraceContext};

/// The number of routes that each side of a stream stores. A peer can make this node hold about 1.5 KiB for each.
const MAX_REMEMBERED_ROUTES: usize = 256;

/// The wire form of a call's header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WireHeader {
    time_left: Duration,
    trace: TraceContext,
    route: WireRoute,
    hops: u8,
    relay: Option<Box<Relay>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum WireRoute {
    /// A route that an earlier call sent in full, by its slot.
    Known(u16),
    /// A route that is not in the table and takes the next slot.
    New(Box<CallRoute>),
}

/// The routes that this side has written.
#[derive(Debug, Default)]
pub(super) struct WrittenRoutes {
    places: Vec<Arc<CallRoute>>,
    known: HashMap<Arc<CallRoute>, u16>,
    /// The slot of the last call's route. Calls come in runs, and comparing is cheaper than hashing.
    last: u16,
    next: usize,
}

impl WrittenRoutes {
    /// Returns the wire form of the header, and its route if that is new. The route gets a slot
    /// only when it is passed to [`WrittenRoutes::wrote`], after the header is written.
    pub(super) fn shorten(&mut self, header: CallHeader) -> (WireHeader, Option<Arc<CallRoute>>) {
        let CallHeader { time_left, trace, route, hops, relay } = header;
        let place = if self.places.get(usize::from(self.last)) == Some(&route) {
            Some(self.last)
        } else {
            self.known.get(&route).copied()
        };
        self.last = place.unwrap_or(self.last);
        let (route, new) = match place {
            Some(place) => (WireRoute::Known(place), None),
            None => (WireRoute::New(Box::new(CallRoute::clone(&route))), Some(route)),
        };
        (WireHeader { time_left, trace, route, hops, relay }, new)
    }

    /// Stores a route that was written in full.
    pub(super) fn wrote(&mut self, route: Arc<CallRoute>) {
        // At most 255.
        let place = self.next as u16;
        if let Some(old) = remember(&mut self.places, &mut self.next, route.clone()) {
            self.known.remove(&old);
        }
        self.known.insert(route, place);
    }
}

/// The routes that the other side has written.
#[derive(Debug, Default)]
pub(super) struct ReadRoutes {
    places: Vec<Arc<CallRoute>>,
    next: usize,
}

impl ReadRoutes {
    /// Expands a received header.
    pub(super) fn whole(&mut self, header: WireHeader) -> Result<CallHeader, WireError> {
        let WireHeader { time_left, trace, route, hops, relay } = header;
        let route = match route {
            WireRoute::Known(place) => {
                let unknown = || WireError::Malformed(format!("no route has the number {place}"));
                self.places.get(usize::from(place)).ok_or_else(unknown)?.clone()
            }
            WireRoute::New(route) => {
                let (length, limit) = (route.function.len(), CallRoute::MAX_FUNCTION);
                if length > limit {
                    let text = format!("a function name of {length} bytes; the limit is {limit}");
                    return Err(WireError::Malformed(text));
                }
                let route = Arc::new(*route);
                remember(&mut self.places, &mut self.next, route.clone());
                route
            }
        };
        let time_left = time_left.min(CallHeader::MAX_TIME_LEFT);
        Ok(CallHeader { time_left, trace, route, hops, relay })
    }
}

/// Stores `route` in the next slot, and returns the route that it evicts.
fn remember(
    places: &mut Vec<Arc<CallRoute>>,
    next: &mut usize,
    route: Arc<CallRoute>,
) -> Option<Arc<CallRoute>> {
    let old = match places.get_mut(*next) {
        Some(place) => Some(std::mem::replace(place, route)),
        None => {
            places.push(route);
            None
        }
    };
    *next = (*next + 1) % MAX_REMEMBERED_ROUTES;
    old
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::call::{Encoding, Source};

    fn header(function: String) -> CallHeader {
        let route = CallRoute {
            source: Source::Operator,
            target: "shop/pricing".parse().unwrap(),
            contract: "example:shop/pricing@0.1.0".parse().unwrap(),
            function,
            encoding: Encoding::Values,
        };
        CallHeader {
            time_left: Duration::from_secs(1),
            trace: TraceContext::default(),
            route: Arc::new(route),
            hops: 0,
            relay: None,
        }
    }

    proptest! {
        #[test]
        fn both_sides_agree_on_routes_even_when_the_table_overflows(
            functions in prop::collection::vec(0..2 * MAX_REMEMBERED_ROUTES, 0..6 * MAX_REMEMBERED_ROUTES),
            lost in prop::collection::vec(any::<prop::sample::Index>(), 0..8),
        ) {
            let (mut written, mut read) = (WrittenRoutes::default(), ReadRoutes::default());
            let lost: Vec<usize> = match functions.len() {
                0 => Vec::new(),
                count => lost.iter().map(|index| index.index(count)).collect(),
            };
            for (at, function) in functions.iter().enumerate() {
                let sent = header(format!("f{function}"));
                let (short, new) = written.shorten(sent.clone());
                // A frame that could not be written.
                if lost.contains(&at) {
                    continue;
                }
                new.into_iter().for_each(|route| written.wrote(route));
                prop_assert_eq!(read.whole(short).unwrap(), sent);
            }
            prop_assert!(written.places.len() <= MAX_REMEMBERED_ROUTES && written.known.len() <= MAX_REMEMBERED_ROUTES);
            prop_assert!(read.places.len() <= MAX_REMEMBERED_ROUTES);
        }

        #[test]
        fn an_unassigned_route_number_is_malformed(place in any::<u16>()) {
            let mut read = ReadRoutes::default();
            let (mut short, _) = WrittenRoutes::default().shorten(header("f".into()));
            short.route = WireRoute::Known(place);
            prop_assert!(matches!(read.whole(short), Err(WireError::Malformed(_))));
        }
    }

    #[test]
    fn the_second_call_of_a_route_is_short() {
        let mut written = WrittenRoutes::default();
        let size = |header: &WireHeader| super::super::encode(header).unwrap().len();
        let (first, new) = written.shorten(header("price".into()));
        written.wrote(new.unwrap());
        let (second, new) = written.shorten(header("price".into()));
        assert!(new.is_none());
        assert!(size(&first) > 50 && size(&second) < 15, "{} {}", size(&first), size(&second));
    }

    #[test]
    fn an_unlimited_deadline_is_capped_at_a_week() {
        let mut endless = header("price".into());
        endless.time_left = Duration::MAX;
        let (short, _) = WrittenRoutes::default().shorten(endless);
        let read = ReadRoutes::default().whole(short).unwrap();
        assert_eq!(read.time_left, CallHeader::MAX_TIME_LEFT);
    }

    #[test]
    fn a_name_too_long_to_be_remembered_is_refused() {
        let long = "f".repeat(CallRoute::MAX_FUNCTION + 1);
        let (short, _) = WrittenRoutes::default().shorten(header(long));
        assert!(matches!(ReadRoutes::default().whole(short), Err(WireError::Malformed(_))));
    }
}
