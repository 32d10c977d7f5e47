import { greet } from "./greeter";
import { readText, respond } from "./http";

export { cabi_realloc } from "./abi";

/** Responds to an HTTP request with the other component's greeting. */
export function handle(request: u32, out: u32): void {
  respond(out, 200, greet(readText(request)) + "\n");
}
