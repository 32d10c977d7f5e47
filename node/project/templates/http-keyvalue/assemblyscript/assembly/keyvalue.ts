// Bindings for the part of `wasi:keyvalue` that this component uses. They follow the component
// model's canonical ABI: the last argument points to the return area.
import { takeText } from "./abi";

@external("wasi:keyvalue/store@0.2.0-draft", "open")
declare function open(name: usize, length: i32, result: usize): void;
@external("wasi:keyvalue/store@0.2.0-draft", "[resource-drop]bucket")
declare function dropBucket(bucket: u32): void;
@external("wasi:keyvalue/atomics@0.2.0-draft", "increment")
declare function addTo(bucket: u32, key: usize, length: i32, delta: u64, result: usize): void;

/** The return area, large enough for every result above. */
const result = memory.data(24, 8);

/** Increments the number at a key and returns the new value. */
export function increment(store: string, key: string): u64 {
  const name = String.UTF8.encode(store);
  open(changetype<usize>(name), name.byteLength, result);
  if (load<u8>(result)) fail(result + 4);
  const bucket = load<u32>(result, 4);
  const bytes = String.UTF8.encode(key);
  addTo(bucket, changetype<usize>(bytes), bytes.byteLength, 1, result);
  dropBucket(bucket);
  if (load<u8>(result)) fail(result + 8);
  return load<u64>(result, 8);
}

function fail(error: usize): void {
  const kind = load<u8>(error);
  if (kind == 0) throw new Error("there is no such store");
  if (kind == 1) throw new Error("access to the store is denied");
  throw new Error(takeText(load<usize>(error, 4), load<i32>(error, 8)));
}
