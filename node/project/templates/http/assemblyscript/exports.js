// AssemblyScript can't express the export names of a component, so this transform sets them.
import { Transform } from "assemblyscript/transform";

const NAMES = { handle: "wasi:http/incoming-handler@0.2.12#handle" };

export default class Exports extends Transform {
  afterCompile(module) {
    for (const [name, exported] of Object.entries(NAMES)) {
      module.removeExport(name);
      module.addFunctionExport(`assembly/service/${name}`, exported);
    }
  }
}
