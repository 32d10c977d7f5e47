import { readPath, respond } from "./http";
import { increment } from "./keyvalue";
import { report } from "./report";

export { cabi_realloc } from "./abi";

/** Handles an HTTP request and counts the visit. */
export function handle(request: u32, out: u32): void {
  const path = readPath(request);
  respond(out, 200, report(path, increment("visits", path)));
}
