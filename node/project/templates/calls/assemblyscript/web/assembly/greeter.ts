// Bindings for the function that this component imports from the other one.
import { takeText } from "./abi";

@external("app:greeter/greeting", "greet")
declare function call(name: usize, length: i32, result: usize): void;

/** The return area for the greeting. */
const result = memory.data(8, 4);

/** Returns a greeting for a name. */
export function greet(name: string): string {
  const bytes = String.UTF8.encode(name);
  call(changetype<usize>(bytes), bytes.byteLength, result);
  return takeText(load<usize>(result), load<i32>(result, 4));
}
