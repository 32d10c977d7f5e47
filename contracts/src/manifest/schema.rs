//! The JSON Schema of the manifest, with which editors complete and check it.
//!
//! It is derived from the types in `raw`, whose doc comments become its descriptions. The functions here describe the values
//! that have several forms. The schema checks keys, types and choices; units and references are left to the parser.

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator, json_schema};

use super::raw::RawManifest;
use super::replicas::MAX_REPLICAS;
use crate::record::Replication;

/// The JSON Schema of a manifest, as the text of a file.
pub fn json_schema() -> String {
    // Editors support draft 7 best, and some of them lose the description beside a reference.
    let settings = SchemaSettings::draft07()
        .with(|settings| settings.inline_subschemas = true)
        .with_transform(RecursiveTransform(adapt_to_toml));
    let schema = settings.into_generator().into_root_schema_for::<RawManifest>();
    format!("{:#}\n", schema.as_value())
}

/// Removes what only Rust has: `null` for an optional key, and formats such as `uint32`.
fn adapt_to_toml(schema: &mut Schema) {
    schema.remove("format");
    if let Some(types) = schema.get_mut("type")
        && let Some([only, null]) = types.as_array().map(Vec::as_slice)
        && null == "null"
    {
        *types = only.clone();
    }
}

pub(super) fn selector(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "additionalProperties": { "type": ["string", "array"], "items": { "type": "string" }, "minItems": 1 },
    })
}

pub(super) fn component_replicas(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "anyOf": [
        { "type": "integer", "minimum": 1, "maximum": MAX_REPLICAS },
        { "enum": ["all"] },
        { "type": "string", "pattern": r"[0-9].*\.\..*[0-9]" },
    ] })
}

pub(super) fn store_replicas(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "anyOf": [
        { "type": "integer", "minimum": 1, "maximum": Replication::MAX_REPLICAS },
        { "enum": ["all"] },
    ] })
}

pub(super) fn window_zone(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": ["string", "object"],
        "properties": {
            "from_site": { "enum": ["zone"], "description": "The value that holds the site's time zone." },
        },
        "required": ["from_site"],
        "additionalProperties": false,
    })
}

pub(super) fn percentage(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": ["string", "integer"], "minimum": 1, "maximum": 100 })
}

/// Offers the usual contracts, and accepts others: a contract may have a version, or name one interface.
pub(super) fn contract(_: &mut SchemaGenerator) -> Schema {
    let usual = [
        "wasi:keyvalue",
        "wasi:blobstore",
        "wasi:http/outgoing-handler",
        "wasi:sockets",
        "wattle:sql",
        "wattle:messaging",
        "wattle:inference",
    ];
    json_schema!({ "anyOf": [{ "enum": usual }, { "type": "string", "pattern": ":" }] })
}

/// An entry may have further keys, because TOML reads a name with a dot as nested tables.
pub(super) fn config(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "additionalProperties": {
            "type": ["string", "object"],
            "properties": {
                "from_site": site_value(),
                "from_node": node_value(),
                "from_label": { "type": "string", "description": "The name of a label of the node." },
            },
            "additionalProperties": { "type": ["string", "object"] },
        },
    })
}

pub(super) fn secrets(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "additionalProperties": {
            "type": "object",
            "properties": { "from_node": node_value() },
            "additionalProperties": { "type": "object" },
        },
    })
}

/// Only a node knows the settings of its backends.
pub(super) fn settings(_: &mut SchemaGenerator) -> Schema {
    let setting = or_site_value(&["string", "number", "boolean"]);
    json_schema!({ "type": "object", "additionalProperties": setting })
}

pub(super) fn hosts(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "array", "items": or_site_value(&["string"]) })
}

pub(super) fn text_or_site_value(_: &mut SchemaGenerator) -> Schema {
    or_site_value(&["string"])
}

/// A value of one of these `types`, or `{ from_site = "NAME" }`.
fn or_site_value(types: &[&str]) -> Schema {
    let types = [types, &["object"]].concat();
    json_schema!({
        "type": types,
        "properties": { "from_site": site_value() },
        "required": ["from_site"],
        "additionalProperties": false,
    })
}

fn site_value() -> Schema {
    json_schema!({ "type": "string", "description": "The name of a value in [site], or \"name\" for the site's name." })
}

fn node_value() -> Schema {
    json_schema!({ "type": "string", "description": "The name of a value that the node provides." })
}
