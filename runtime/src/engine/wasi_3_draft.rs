//! Renames the interfaces of the last WASI 0.3 draft, which `spin-sdk` 6 targets, to their released
//! names. They differ from 0.3.0 only in their version.

use std::borrow::Cow;
use std::convert::Infallible;

use wasm_encoder::reencode::{Error, Reencode, ReencodeComponent};
use wasm_encoder::{
    Component, ComponentExportSection, ComponentExternName, ComponentImportSection,
    ComponentSectionId, RawSection,
};
use wasmparser::{ComponentExport, ComponentImportSectionReader, Parser};

use crate::interface_names::InterfaceNames;

const DRAFT: &str = "@0.3.0-rc-2026-03-15";
const RELEASE: &str = "@0.3.0";
/// The same version, for a component that already has the released name. Those of Spin's SDK for Python have both.
const BESIDE_RELEASE: &str = "@0.3.0+draft";

/// Replaces a component's draft names with the released ones, if it has any.
pub(super) fn renamed(component: Cow<'_, [u8]>) -> wasmtime::Result<Cow<'_, [u8]>> {
    let names = InterfaceNames::of(&component);
    let all = || names.imports.iter().chain(&names.exports);
    if !all().any(|name| release(name, RELEASE).is_some()) {
        return Ok(component);
    }
    let mut renamed = Component::new();
    let has_both = all().any(|name| name.starts_with("wasi:") && name.ends_with(RELEASE));
    Renaming { version: if has_both { BESIDE_RELEASE } else { RELEASE } }
        .parse_component(&mut renamed, Parser::new(0), &component)
        .map_err(|error| wasmtime::format_err!("its interfaces can't be renamed: {error}"))?;
    Ok(Cow::Owned(renamed.finish()))
}

/// The released name of a draft interface.
fn release(name: &str, version: &str) -> Option<String> {
    let interface = name.strip_suffix(DRAFT).filter(|interface| interface.starts_with("wasi:"))?;
    Some(format!("{interface}{version}"))
}

fn name<'a>(name: wasmparser::ComponentExternName<'a>, version: &str) -> ComponentExternName<'a> {
    let release = release(name.name, version);
    let name = ComponentExternName::from(name);
    match release {
        Some(release) => ComponentExternName { name: release.into(), ..name },
        None => name,
    }
}

/// Copies a component, renaming its top-level imports and exports. Nested components have their own names.
struct Renaming {
    version: &'static str,
}

impl Reencode for Renaming {
    type Error = Infallible;
}

impl ReencodeComponent for Renaming {
    fn parse_component_import_section(
        &mut self,
        imports: &mut ComponentImportSection,
        section: ComponentImportSectionReader<'_>,
    ) -> Result<(), Error> {
        for import in section {
            let import = import?;
            imports.import(name(import.name, self.version), self.component_type_ref(import.ty)?);
        }
        Ok(())
    }

    fn parse_component_export(
        &mut self,
        exports: &mut ComponentExportSection,
        export: ComponentExport<'_>,
    ) -> Result<(), Error> {
        let ty = export.ty.map(|ty| self.component_type_ref(ty)).transpose()?;
        let index = self.component_external_index(export.kind, export.index);
        exports.export(name(export.name, self.version), export.kind.into(), index, ty);
        Ok(())
    }

    fn parse_component_submodule(
        &mut self,
        component: &mut Component,
        _: Parser,
        module: &[u8],
    ) -> Result<(), Error> {
        component.section(&RawSection { id: ComponentSectionId::CoreModule.into(), data: module });
        Ok(())
    }

    fn parse_component_subcomponent(
        &mut self,
        component: &mut Component,
        _: Parser,
        inner: &[u8],
        _: &[u8],
    ) -> Result<(), Error> {
        component.section(&RawSection { id: ComponentSectionId::Component.into(), data: inner });
        Ok(())
    }
}
