import { greeting } from "./greeting";
import { readText, respond } from "./http";

export { cabi_realloc } from "./abi";

/** Handles an HTTP request. */
export function handle(request: u32, out: u32): void {
  respond(out, 200, greeting(readText(request)));
}
