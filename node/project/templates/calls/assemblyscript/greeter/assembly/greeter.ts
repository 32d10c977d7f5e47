import { returnText, takeText } from "./abi";
import { greeting } from "./greeting";

export { cabi_realloc } from "./abi";

/** The return area from which the caller reads the greeting. */
const result = memory.data(8, 4);

/** Greets callers for other components. */
export function greet(name: usize, length: i32): usize {
  returnText(greeting(takeText(name, length)), result);
  return result;
}
