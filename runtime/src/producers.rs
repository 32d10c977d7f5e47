//! The tools that have made a component, where the runtime must allow for them.

use wasmparser::{KnownCustom, Parser, Payload};

/// Whether a component, or a part of it, has the JavaScript engine StarlingMonkey. That has only one fetch event: an
/// instance runs the app's handler for a second request too, and then can't send its response.
pub(crate) fn has_one_fetch_event(bytes: &[u8]) -> bool {
    Parser::new(0).parse_all(bytes).map_while(Result::ok).any(|payload| {
        let Payload::CustomSection(section) = payload else { return false };
        let KnownCustom::Producers(fields) = section.as_known() else { return false };
        let mut tools = fields.into_iter().flatten().flat_map(|field| field.values).flatten();
        tools.any(|tool| tool.name == "ComponentizeJS")
    })
}
