//! Separates a core module's code from its memory, in which a JavaScript engine has the snapshot of its app.

use wasm_encoder::reencode::{Reencode as _, RoundtripReencoder};
use wasm_encoder::{
    EntityType, ExportKind, ExportSection, ImportSection, MemoryType, Module, ModuleType,
    RawSection, SectionId,
};
use wasmparser::{
    BinaryReader, ElementItems, ExternalKind, ImportSectionReader, MemorySectionReader, Parser,
    Payload, TypeRef,
};

/// The module name under which the code imports its memory.
pub(super) const MEMORY_IMPORT: &str = "wattle:shared";
const MEMORY: &str = "memory";

/// The size of the largest entry in wasmtime's data for an instance, a function reference, in bytes.
const ENTRY_BYTES: usize = 32;

/// A core module, as a list of sections.
pub(super) struct CoreModule<'a> {
    bytes: &'a [u8],
    sections: Vec<RawSection<'a>>,
    /// The number of its imports, exports, globals and table elements.
    entries: usize,
}

impl<'a> CoreModule<'a> {
    pub(super) fn of(bytes: &'a [u8]) -> Option<Self> {
        let (mut sections, mut entries) = (Vec::new(), 0_usize);
        let mut add = |count: u32| entries = entries.saturating_add(count as usize);
        for payload in Parser::new(0).parse_all(bytes) {
            let payload = payload.ok()?;
            if let Some((id, range)) = payload.as_section() {
                sections.push(RawSection { id, data: super::slice(bytes, &range)? });
            }
            match payload {
                Payload::ImportSection(all) => add(all.count()),
                Payload::ExportSection(all) => add(all.count()),
                Payload::GlobalSection(all) => add(all.count()),
                Payload::ElementSection(segments) => {
                    for segment in segments {
                        add(match segment.ok()?.items {
                            ElementItems::Functions(all) => all.count(),
                            ElementItems::Expressions(_, all) => all.count(),
                        });
                    }
                }
                _ => {}
            }
        }
        Some(Self { bytes, sections, entries })
    }

    /// The number of items in a section. `None` if it is malformed.
    pub(super) fn count(&self, id: SectionId) -> Option<u32> {
        self.reader(id).map_or(Some(0), |mut reader| reader.read_var_u32().ok())
    }

    /// A generous estimate of wasmtime's own data for one instance, in bytes.
    pub(super) fn instance_data(&self) -> usize {
        self.entries.saturating_mul(ENTRY_BYTES)
    }

    pub(super) fn whole(&self) -> Vec<u8> {
        self.bytes.to_vec()
    }

    /// The size of its functions, in bytes.
    pub(super) fn code_size(&self) -> usize {
        self.section(SectionId::Code).map_or(0, |code| code.data.len())
    }

    /// The memory that it defines, if it has no other. An import of it then has the same index.
    pub(super) fn memory(&self) -> Option<MemoryType> {
        let memories = MemorySectionReader::new(self.reader(SectionId::Memory)?).ok()?;
        let memory = (memories.count() == 1).then(|| memories.into_iter().next())??.ok()?;
        let imports = self.imports()?;
        let imports_one = imports.iter().any(|import| matches!(import.ty, TypeRef::Memory(_)));
        RoundtripReencoder.memory_type(memory).ok().filter(|_| !imports_one)
    }

    /// A module that only defines, fills and exports that memory.
    pub(super) fn memory_and_data(&self) -> Option<Vec<u8>> {
        let mut module = Module::new();
        module.section(self.section(SectionId::Memory)?);
        module.section(ExportSection::new().export(MEMORY, ExportKind::Memory, 0));
        if let Some(data) = self.section(SectionId::Data) {
            module.section(data);
        }
        Some(module.finish())
    }

    /// The module without its data, and with an import of its memory. It is invalid if its code uses data segments.
    pub(super) fn without_memory(&self) -> Option<Vec<u8>> {
        let mut imports = ImportSection::new();
        for import in self.imports()? {
            imports.import(
                import.module,
                import.name,
                RoundtripReencoder.entity_type(import.ty).ok()?,
            );
        }
        // Bounds checks are cheaper below the minimum. Rounding keeps it the same for most versions.
        let memory = self.memory()?;
        let minimum = memory.minimum.checked_ilog2().map_or(0, |power| 1 << power);
        imports.import(MEMORY_IMPORT, MEMORY, MemoryType { minimum, ..memory });
        let mut module = Module::new();
        if let Some(types) = self.section(SectionId::Type) {
            module.section(types);
        }
        module.section(&imports);
        use SectionId::{Data, DataCount, Import, Memory, Type};
        let replaced = [Type, Import, Memory, Data, DataCount].map(u8::from);
        for section in self.sections.iter().filter(|section| !replaced.contains(&section.id)) {
            module.section(section);
        }
        Some(module.finish())
    }

    fn imports(&self) -> Option<Vec<wasmparser::Import<'a>>> {
        let Some(reader) = self.reader(SectionId::Import) else { return Some(Vec::new()) };
        ImportSectionReader::new(reader).ok()?.into_imports().map(Result::ok).collect()
    }

    fn section(&self, id: SectionId) -> Option<&RawSection<'a>> {
        self.sections.iter().find(|section| section.id == u8::from(id))
    }

    fn reader(&self, id: SectionId) -> Option<BinaryReader<'a>> {
        self.section(id).map(|section| BinaryReader::new(section.data, 0))
    }
}

/// The type of a module: its imports and exports. `None` if it uses a proposal that nodes don't support.
pub(super) fn type_of(module: &[u8]) -> Option<ModuleType> {
    let (mut ty, mut spaces) = (ModuleType::new(), IndexSpaces::default());
    for payload in Parser::new(0).parse_all(module) {
        match payload.ok()? {
            Payload::TypeSection(types) => {
                for function in types.into_iter_err_on_gc_types() {
                    ty.ty().func_type(&RoundtripReencoder.func_type(function.ok()?).ok()?);
                }
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import.ok()?;
                    ty.import(import.module, import.name, spaces.add(import.ty)?);
                }
            }
            Payload::FunctionSection(all) => spaces.extend(all, TypeRef::Func)?,
            Payload::TableSection(all) => spaces.extend(all, |table| TypeRef::Table(table.ty))?,
            Payload::MemorySection(all) => spaces.extend(all, TypeRef::Memory)?,
            Payload::GlobalSection(all) => {
                spaces.extend(all, |global| TypeRef::Global(global.ty))?
            }
            Payload::ExportSection(exports) => {
                for export in exports {
                    let export = export.ok()?;
                    ty.export(export.name, *spaces.of(export.kind)?.get(export.index as usize)?);
                }
            }
            _ => {}
        }
    }
    Some(ty)
}

/// The types of a module's functions, tables, memories and globals, by their indices.
#[derive(Default)]
struct IndexSpaces([Vec<EntityType>; 4]);

impl IndexSpaces {
    fn of(&mut self, kind: ExternalKind) -> Option<&mut Vec<EntityType>> {
        let [functions, tables, memories, globals] = &mut self.0;
        match kind {
            ExternalKind::Func => Some(functions),
            ExternalKind::Table => Some(tables),
            ExternalKind::Memory => Some(memories),
            ExternalKind::Global => Some(globals),
            _ => None,
        }
    }

    fn add(&mut self, ty: TypeRef) -> Option<EntityType> {
        let kind = match ty {
            TypeRef::Func(_) => ExternalKind::Func,
            TypeRef::Table(_) => ExternalKind::Table,
            TypeRef::Memory(_) => ExternalKind::Memory,
            TypeRef::Global(_) => ExternalKind::Global,
            _ => return None,
        };
        let ty = RoundtripReencoder.entity_type(ty).ok()?;
        self.of(kind)?.push(ty);
        Some(ty)
    }

    fn extend<T>(
        &mut self,
        section: impl IntoIterator<Item = wasmparser::Result<T>>,
        type_of: impl Fn(T) -> TypeRef,
    ) -> Option<()> {
        section.into_iter().try_for_each(|item| self.add(type_of(item.ok()?)).map(drop))
    }
}
