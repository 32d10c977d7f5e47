//! Takes the large core modules out of a component, so that versions and apps share their code (docs/internals/decisions/0064).
//!
//! The component imports them instead. Nothing is validated here: if the compiler refuses the result, it gets the original.

mod module;

use std::convert::Infallible;
use std::ops::Range;

use wasm_encoder::reencode::{Error, Reencode, ReencodeComponent};
use wasm_encoder::{
    Component, ComponentImportSection, ComponentSectionId, ComponentTypeRef, CoreTypeSection,
    InstanceSection, ModuleArg, RawSection, SectionId,
};
use wasmparser::{
    ComponentAlias, ComponentExternalKind, ComponentOuterAliasKind, Instance, Parser, Payload,
};

use self::module::{CoreModule, MEMORY_IMPORT};
use super::settings::INSTANCE_DATA_BYTES;
use super::{CORE_INSTANCES_PER_COMPONENT, MEMORIES_PER_COMPONENT, TABLES_PER_COMPONENT};

/// The size of code from which a module is shared, in bytes.
const MIN_SHARED_CODE: usize = 64 << 10;

/// The name under which a split component imports one of its modules.
pub(super) fn import_name(index: usize) -> String {
    format!("wattle-shared-m{index}")
}

/// A component and the core modules that it imports.
pub(super) struct Split {
    pub(super) component: Vec<u8>,
    pub(super) modules: Vec<Vec<u8>>,
    /// The size of the code that stays in the component, in bytes.
    pub(super) code_size: usize,
    /// The numbers of memories and tables of an instance.
    pub(super) required: (u32, u32),
    /// An estimate of wasmtime's own data for the instances of `modules`, in bytes.
    pub(super) shared_data: usize,
}

impl Split {
    /// `None` if the component has no large module, is malformed, or does more with its modules than to instantiate them.
    /// Also if it may exceed the limits of an instance, since the pool does not count imported modules.
    pub(super) fn of(bytes: &[u8]) -> Option<Self> {
        let Outline { sections, modules, instantiated, code_size } = Outline::of(bytes)?;
        let is_shared = |module: &CoreModule<'_>| module.code_size() >= MIN_SHARED_CODE;
        let (mut memories, mut tables, mut shared_data) = (0_u32, 0_u32, 0_usize);
        for index in &instantiated {
            let module = modules.get(*index as usize)?;
            memories = memories.checked_add(module.count(SectionId::Memory)?)?;
            tables = tables.checked_add(module.count(SectionId::Table)?)?;
            if is_shared(module) {
                shared_data = shared_data.checked_add(module.instance_data())?;
            }
        }
        if memories > MEMORIES_PER_COMPONENT
            || tables > TABLES_PER_COMPONENT
            || shared_data > INSTANCE_DATA_BYTES
        {
            return None;
        }
        // Two instances of a module must not get the same memory, and the memory's own instance must fit too.
        let with_memory = (0..).zip(&modules).find(|(index, module)| {
            is_shared(module)
                && module.memory().is_some()
                && instantiated.iter().filter(|other| *other == index).count() == 1
                && instantiated.len() < CORE_INSTANCES_PER_COMPONENT as usize
        });
        let mut component = Component::new();
        if let Some((_, module)) = with_memory {
            let (id, data) = (ComponentSectionId::CoreModule.into(), &module.memory_and_data()?);
            component.section(&RawSection { id, data });
            component.section(InstanceSection::new().instantiate::<_, &str>(0, []));
        }
        let mut renumbering = Renumbering { with_memory: with_memory.map(|(index, _)| index) };
        let (mut shared, mut shared_size, mut modules) = (Vec::new(), 0, (0..).zip(&modules));
        for section in sections {
            match section {
                Payload::ModuleSection { .. } => {
                    if let Some((index, module)) = modules.next()
                        && is_shared(module)
                    {
                        let is_moved = renumbering.with_memory == Some(index);
                        let file = if is_moved { module.without_memory()? } else { module.whole() };
                        import(&mut component, shared.len(), &file)?;
                        shared_size += module.code_size();
                        shared.push(file);
                        continue;
                    }
                }
                Payload::InstanceSection(_) | Payload::ComponentAliasSection(_) => {
                    renumbering.parse_component_payload(&mut component, section, bytes).ok()?;
                    continue;
                }
                _ => {}
            }
            let (id, range) = section.as_section()?;
            component.section(&RawSection { id, data: slice(bytes, &range)? });
        }
        (!shared.is_empty()).then(|| Self {
            component: component.finish(),
            modules: shared,
            code_size: code_size.saturating_sub(shared_size),
            required: (memories, tables),
            shared_data,
        })
    }
}

/// The part of a file at the parser's offsets.
fn slice<'a>(bytes: &'a [u8], range: &Range<u64>) -> Option<&'a [u8]> {
    bytes.get(usize::try_from(range.start).ok()?..usize::try_from(range.end).ok()?)
}

/// Declares the import of a module, whose type is the component's core type number `index`.
fn import(component: &mut Component, index: usize, file: &[u8]) -> Option<()> {
    let mut types = CoreTypeSection::new();
    types.ty().module(&module::type_of(file)?);
    let ty = ComponentTypeRef::Module(index.try_into().ok()?);
    component.section(&types).section(ComponentImportSection::new().import(import_name(index), ty));
    Some(())
}

/// The top level of a component whose core modules are all its own, and are only instantiated there.
#[derive(Default)]
struct Outline<'a> {
    /// Without the custom ones.
    sections: Vec<Payload<'a>>,
    modules: Vec<CoreModule<'a>>,
    /// The module of each core instance that has one.
    instantiated: Vec<u32>,
    code_size: usize,
}

impl<'a> Outline<'a> {
    fn of(bytes: &'a [u8]) -> Option<Self> {
        let (mut outline, mut depth) = (Self::default(), 0_u32);
        for payload in Parser::new(0).parse_all(bytes) {
            let payload = payload.ok().filter(|payload| !passes_modules(payload))?;
            match &payload {
                Payload::Version { .. } => depth += 1,
                Payload::End(_) => depth = depth.checked_sub(1)?,
                Payload::CodeSectionStart { unchecked_range, .. } => {
                    outline.code_size += slice(bytes, unchecked_range)?.len();
                }
                Payload::CustomSection(_) => {}
                _ if depth == 1 => outline.add(payload, bytes)?,
                // A nested component may be instantiated many times, so its modules can't be counted.
                Payload::ModuleSection { .. } => return None,
                _ => {}
            }
        }
        Some(outline)
    }

    fn add(&mut self, section: Payload<'a>, bytes: &'a [u8]) -> Option<()> {
        match &section {
            Payload::ModuleSection { unchecked_range, .. } => {
                self.modules.push(CoreModule::of(slice(bytes, unchecked_range)?)?);
            }
            Payload::InstanceSection(instances) => {
                for instance in instances.clone() {
                    if let Instance::Instantiate { module_index, .. } = instance.ok()? {
                        self.instantiated.push(module_index);
                    }
                }
            }
            _ => {}
        }
        self.sections.push(section);
        (self.modules.len().max(self.instantiated.len()) <= CORE_INSTANCES_PER_COMPONENT as usize)
            .then_some(())
    }
}

/// Whether a section imports, exports or aliases a core module. An import needs a core type.
fn passes_modules(section: &Payload<'_>) -> bool {
    use wasmparser::ComponentInstance::{FromExports, Instantiate};
    let is_module = |kind| kind == ComponentExternalKind::Module;
    match section {
        Payload::CoreTypeSection(_) => true,
        Payload::ComponentExportSection(exports) => {
            exports.clone().into_iter().flatten().any(|export| is_module(export.kind))
        }
        Payload::ComponentInstanceSection(instances) => {
            instances.clone().into_iter().flatten().any(|instance| match instance {
                Instantiate { args, .. } => args.iter().any(|arg| is_module(arg.kind)),
                FromExports(exports) => exports.iter().any(|export| is_module(export.kind)),
            })
        }
        Payload::ComponentAliasSection(aliases) => {
            aliases.clone().into_iter().flatten().any(|alias| match alias {
                ComponentAlias::Outer { kind, .. } => kind == ComponentOuterAliasKind::CoreModule,
                ComponentAlias::InstanceExport { kind, .. } => is_module(kind),
                ComponentAlias::CoreInstanceExport { .. } => false,
            })
        }
        _ => false,
    }
}

/// Makes room for the module with the memory and for its instance, which come first.
struct Renumbering {
    /// The module that imports that memory.
    with_memory: Option<u32>,
}

impl Reencode for Renumbering {
    type Error = Infallible;
}

impl ReencodeComponent for Renumbering {
    fn module_index(&mut self, index: u32) -> u32 {
        index.saturating_add(self.with_memory.is_some().into())
    }

    fn instance_index(&mut self, index: u32) -> u32 {
        index.saturating_add(self.with_memory.is_some().into())
    }

    fn parse_instance(
        &mut self,
        instances: &mut InstanceSection,
        instance: Instance<'_>,
    ) -> Result<(), Error> {
        match instance {
            Instance::Instantiate { module_index, args }
                if self.with_memory == Some(module_index) =>
            {
                let args = args.iter().map(|arg| (arg.name, self.instance_index(arg.index)));
                let args = args.chain([(MEMORY_IMPORT, 0)]);
                let args: Vec<_> =
                    args.map(|(name, index)| (name, ModuleArg::Instance(index))).collect();
                instances.instantiate(self.module_index(module_index), args);
                Ok(())
            }
            other => {
                wasm_encoder::reencode::component_utils::parse_instance(self, instances, other)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    /// Its function's body is at the end of the module, so the first and last bytes hold all of the structure.
    static SAMPLE: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let code = "f64.const 0 drop ".repeat(7_000);
        let text = format!(
            r#"(component
                (core module $helper (table (export "table") 1 funcref))
                (core instance $helper (instantiate $helper))
                (core module $main
                    (import "helper" "table" (table 1 funcref))
                    (memory (export "memory") 3)
                    (global (export "global") i32 (i32.const 1))
                    (func (export "run") {code})
                    (data (i32.const 0) "data"))
                (core instance $main (instantiate $main (with "helper" (instance $helper))))
                (func (export "run") (canon lift (core func $main "run"))))"#
        );
        wat::parse_str(text).unwrap()
    });

    fn is_valid(bytes: &[u8]) -> bool {
        wasmparser::Validator::new().validate_all(bytes).is_ok()
    }

    #[test]
    fn the_parts_are_valid_and_the_shared_one_has_no_data() {
        let split = Split::of(&SAMPLE).unwrap();
        let has_data = |file: &[u8]| file.windows(4).any(|bytes| bytes == b"data");
        assert_eq!((split.modules.len(), split.required), (1, (1, 1)));
        assert!(is_valid(&split.component) && has_data(&split.component));
        assert!(is_valid(&split.modules[0]) && !has_data(&split.modules[0]));
    }

    #[test]
    fn each_instance_of_a_module_counts_and_too_many_prevent_the_split() {
        let required = |module: &str, instances: usize| {
            let code = "f64.const 0 drop ".repeat(7_000);
            let all = "(core instance (instantiate $m))".repeat(instances);
            let text = format!(
                "(component (core module $large (func {code})) (core instance (instantiate $large))
                    (core module $unused (memory 0)) (core module $m {module}) {all})"
            );
            Split::of(&wat::parse_str(text).unwrap()).map(|split| split.required)
        };
        assert_eq!(required("(memory 0) (table 0 funcref)", 256), Some((256, 256)));
        assert_eq!(required("(memory 0)", 257), None);
        assert_eq!(required("(table 0 funcref)", 513), None);
        let (code, globals) = ("f64.const 0 drop ", "(global i32 (i32.const 0))");
        let large = format!("{} (func {})", globals.repeat(2_000), code.repeat(7_000));
        assert_eq!([2, 1_000].map(|count| required(&large, count)), [Some((0, 0)), None]);
    }

    proptest! {
        #![proptest_config(Config { cases: 2000, rng_seed: RngSeed::Fixed(1), ..Config::default() })]

        #[test]
        fn damaged_components_cause_no_panic(
            changes in prop::collection::vec((-250..200_isize, any::<u8>()), 1..4),
        ) {
            let mut bytes = SAMPLE.clone();
            for (at, byte) in changes {
                bytes[at.rem_euclid(SAMPLE.len().cast_signed()).cast_unsigned()] = byte;
            }
            if let Some(split) = Split::of(&bytes) {
                prop_assert!(split.component.len() < bytes.len() && !split.modules.is_empty());
            }
        }
    }
}
