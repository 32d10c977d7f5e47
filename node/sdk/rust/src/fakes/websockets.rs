//! A gateway on which every connection is open until the component closes it.

use std::collections::BTreeSet;

use super::with;
use crate::websockets::{Delivery, Message};
use crate::{Error, ErrorKind, Result};

#[derive(Default)]
pub(crate) struct Client {
    pub(crate) received: Vec<Message>,
    groups: BTreeSet<String>,
    is_closed: bool,
}

pub(crate) fn send(id: &str, message: Message) -> Result<()> {
    change(id, |client| client.received.push(message))
}

pub(crate) fn close(id: &str, _code: u16, _reason: &str) -> Result<()> {
    change(id, |client| client.is_closed = true)
}

pub(crate) fn join(id: &str, group: &str) -> Result<()> {
    change(id, |client| client.groups.insert(group.into())).map(drop)
}

pub(crate) fn leave(id: &str, group: &str) -> Result<()> {
    change(id, |client| client.groups.remove(group)).map(drop)
}

pub(crate) fn broadcast(group: &str, message: Message) -> Result<Delivery> {
    with(|state| {
        let mut connections = 0;
        for client in state.clients.values_mut() {
            if !client.is_closed && client.groups.contains(group) {
                client.received.push(message.clone());
                connections += 1;
            }
        }
        Ok(Delivery { connections, missed_gateways: 0 })
    })
}

fn change<T>(id: &str, work: impl FnOnce(&mut Client) -> T) -> Result<T> {
    with(|state| match state.clients.entry(id.into()).or_default() {
        Client { is_closed: true, .. } => {
            Err(Error::new(ErrorKind::NotFound, "the connection is closed"))
        }
        client => Ok(work(client)),
    })
}
