//! Spin's application variables, and the `{{ name }}` templates that refer to them.

use std::collections::BTreeMap;

use super::schema::Variable;
use crate::import::ImportError;

pub(super) struct Variables(BTreeMap<String, Variable>);

/// A variable whose value can't be written into the manifest.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unset {
    #[error("the variable `{0}` is a secret")]
    Secret(String),
    #[error("the variable `{0}` has no value: import again with --variable {0}=VALUE")]
    Required(String),
}

impl Variables {
    /// The `declared` variables, with `values` instead of their defaults.
    pub(super) fn new(
        mut declared: BTreeMap<String, Variable>,
        values: &BTreeMap<String, String>,
    ) -> Result<Self, ImportError> {
        for (name, value) in values {
            let variable = declared.get_mut(name);
            variable.ok_or(ImportError::UnknownVariable(name.clone()))?.default =
                Some(value.clone());
        }
        Ok(Self(declared))
    }

    pub(super) fn expand(&self, template: &str) -> Result<String, Unset> {
        let (mut out, mut rest, mut missing) = (String::new(), template, None);
        while let Some((before, after)) = rest.split_once("{{") {
            let Some((name, after)) = after.split_once("}}") else { break };
            let name = name.trim();
            out += before;
            match self.0.get(name) {
                Some(Variable { secret: true, .. }) => return Err(Unset::Secret(name.into())),
                Some(Variable { default: Some(value), .. }) => out += value,
                _ => missing = Some(Unset::Required(name.into())),
            }
            rest = after;
        }
        missing.map_or(Ok(out + rest), Err)
    }
}

/// Whether a template consists of one variable and nothing else.
pub(super) fn is_one_variable(template: &str) -> bool {
    template.rfind("{{") == Some(0) && template.ends_with("}}")
}
