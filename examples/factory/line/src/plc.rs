//! The oven's PLC, over Modbus TCP.

use std::convert::Infallible;
use std::thread::sleep;
use std::time::Duration;

use modbus::{Client, Config, Transport};
use wattle_sdk::{Error, Result, sql};

use crate::readings;

/// Holding registers, in degrees Celsius.
const TEMPERATURE: u16 = 0;
const SETPOINT: u16 = 1;

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);

/// Records the temperature and applies the newest recipe, over one connection, until that fails.
pub fn poll(address: &str) -> Result<Infallible> {
    let mut plc = connect(address)?;
    loop {
        readings::record("oven", read(&mut plc, TEMPERATURE)?.into())?;

        let newest = "SELECT celsius FROM recipes ORDER BY id DESC LIMIT 1";
        if let Some(wanted) = sql::open("default")?.query_optional(newest, ())?
            && read(&mut plc, SETPOINT)? != wanted
        {
            plc.write_single_register(SETPOINT, wanted).map_err(Error::other)?;
        }
        sleep(INTERVAL);
    }
}

fn connect(address: &str) -> Result<Transport> {
    let (host, port) = address.rsplit_once(':').ok_or(Error::other("expected HOST:PORT"))?;
    let config = Config {
        tcp_port: port.parse().map_err(Error::other)?,
        tcp_connect_timeout: Some(TIMEOUT),
        tcp_read_timeout: Some(TIMEOUT),
        tcp_write_timeout: Some(TIMEOUT),
        ..Config::default()
    };
    Ok(Transport::new_with_cfg(host, config)?)
}

fn read(plc: &mut Transport, register: u16) -> Result<u16> {
    let values = plc.read_holding_registers(register, 1).map_err(Error::other)?;
    values.first().copied().ok_or(Error::other("the response has no register"))
}
