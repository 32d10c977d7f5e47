//! Parses the table `[gateway]`.

use std::fmt::{self, Write as _};

use toml::Value;

use super::parse::selector;
use super::position::{ManifestError, Text};
use super::raw::RawManifest;
use super::spanned::Spanned;
use super::{quoted, site, write};
use crate::record::{GatewaySpec, SiteInputs, ValueKind, ValuePlace};

/// The app's address and name at each site, if it declares them.
pub(super) fn gateway(
    at: Text<'_>,
    manifest: &RawManifest,
) -> Result<Option<GatewaySpec>, ManifestError> {
    let Some(table) = &manifest.gateway else { return Ok(None) };
    let raw = table.get_ref();

    if raw.address.is_none() && (raw.name.is_none() || !raw.https) {
        let why =
            "expected `address`, the floating address of each site, or `name` with https = true";
        return Err(at.error(table.span(), why));
    }
    if manifest.http.is_empty() {
        let why =
            "the app has no route that a gateway could serve: add an [[http]], or remove [gateway]";
        return Err(at.error(table.span(), why));
    }
    if let Some(port) = raw.port.as_ref().filter(|port| *port.get_ref() == 0) {
        return Err(at.error(port.span(), "expected a port from 1 to 65535"));
    }

    Ok(Some(GatewaySpec {
        on: selector(at, &raw.on)?,
        address: literal(at, raw.address.as_ref(), ValueKind::Address)?,
        name: literal(at, raw.name.as_ref(), ValueKind::HostName)?,
        https: raw.https,
        port: raw
            .port
            .as_ref()
            .map_or(GatewaySpec::default_port(raw.https), |port| *port.get_ref()),
    }))
}

/// The checked text of `value`; `None` if it is missing, or comes from the site.
fn literal(
    at: Text<'_>,
    value: Option<&Spanned<Value>>,
    kind: ValueKind,
) -> Result<Option<String>, ManifestError> {
    let Some(text) = value.map(|value| site::literal(at, value)).transpose()?.flatten() else {
        return Ok(None);
    };
    kind.check(text.get_ref()).map_err(|why| at.error(text.span(), why))?;
    Ok(Some(text.get_ref().clone()))
}

/// Writes the table.
pub(super) fn write(out: &mut String, spec: &GatewaySpec, inputs: &SiteInputs) -> fmt::Result {
    writeln!(out, "\n[gateway]")?;
    write::selector(out, "on", &spec.on)?;
    for (key, literal, place) in [
        ("address", &spec.address, ValuePlace::GatewayAddress),
        ("name", &spec.name, ValuePlace::GatewayName),
    ] {
        let from_site = inputs.at(place).next().map(site::reference);
        if let Some(value) = from_site.or_else(|| literal.as_deref().map(quoted)) {
            writeln!(out, "{key} = {value}")?;
        }
    }
    if spec.https {
        writeln!(out, "https = true")?;
    }
    if spec.port != GatewaySpec::default_port(spec.https) {
        writeln!(out, "port = {}", spec.port)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::manifest::Manifest;

    const PLANT: &str = r#"app = "plant"
[site]
address = { required = true }
[component.web]
wasm = "web.wasm"
[[http]]
component = "web"
[gateway]
on = { role = "server" }
address = { from_site = "address" }
name = "{site}.plants.internal"
https = true
port = 8443
"#;

    fn parse(text: &str) -> Result<Manifest, String> {
        Manifest::parse("app.toml", text).map_err(|error| error.to_string())
    }

    #[test]
    fn a_gateway_is_written_as_it_was_read() {
        let manifest = parse(PLANT).unwrap();
        let read = parse(&manifest.to_string()).unwrap();
        assert_eq!((&read.gateway, &read.site), (&manifest.gateway, &manifest.site));
        assert_eq!(manifest.site.uses.len(), 1);

        let rehearsed = manifest.clone().with_stand_ins();
        parse(&rehearsed.to_string()).unwrap();
        assert_eq!(parse(&manifest.for_one_site("dev").to_string()).unwrap().gateway, None);
    }

    #[test]
    fn a_mistake_is_reported_with_its_remedy() {
        let address = "{ from_site = \"address\" }";
        for (from, to, part) in [
            (address, "\"192.168.1.10/24\"", "such as `192.168.1.10`"),
            (address, "{ from_site = \"ip\" }", "`ip` is not declared"),
            ("{ required = true }", "{ default = \"none\" }", "such as `192.168.1.10`"),
            ("{site}.plants", "*.plants", "expected a host name"),
            ("8443", "0", "a port from 1"),
            ("[[http]]\ncomponent = \"web\"\n", "", "has no route"),
            ("address = { from_site = \"address\" }\nname", "# name", "expected `address`"),
        ] {
            let error = parse(&PLANT.replace(from, to)).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }
}
