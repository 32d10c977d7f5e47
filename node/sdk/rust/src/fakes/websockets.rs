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

pub(crate) fn close(id: &str, code: u16, _reason: &str) -> Result<()> {
    if !matches!(code, 1000..=1003 | 1007..=1013 | 3000..=4999) {
        return Err(Error::invalid(format!(
            "{code} can't be sent as a close code; use 1000, or 4000 to 4999 for your own"
        )));
    }
    change(id, |client| client.is_closed = true)
}

pub(crate) fn join(id: &str, group: &str) -> Result<()> {
    check_group(group)?;
    change(id, |client| client.groups.insert(group.into())).map(drop)
}

pub(crate) fn leave(id: &str, group: &str) -> Result<()> {
    check_group(group)?;
    change(id, |client| client.groups.remove(group)).map(drop)
}

pub(crate) fn broadcast(group: &str, message: Message) -> Result<Delivery> {
    check_group(group)?;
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

fn check_group(group: &str) -> Result<()> {
    if group.is_empty() { Err(Error::invalid("the group's name is empty")) } else { Ok(()) }
}

fn change<T>(id: &str, work: impl FnOnce(&mut Client) -> T) -> Result<T> {
    with(|state| match state.clients.entry(id.into()).or_default() {
        Client { is_closed: true, .. } => {
            Err(Error::new(ErrorKind::NotFound, "the connection is closed"))
        }
        client => Ok(work(client)),
    })
}
