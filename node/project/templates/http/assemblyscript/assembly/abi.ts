// Strings and bytes that pass between the component and its host, by the component model's canonical ABI.

/** Allocates memory for the values that the host passes in. */
export function cabi_realloc(old: usize, oldSize: usize, align: usize, size: usize): usize {
  return old ? heap.realloc(old, size) : heap.alloc(size);
}

/** Copies and frees bytes that the host has passed in. */
export function take(at: usize, length: i32): ArrayBuffer {
  const bytes = new ArrayBuffer(length);
  memory.copy(changetype<usize>(bytes), at, length);
  heap.free(at);
  return bytes;
}

/** Like `take`, for a string. */
export function takeText(at: usize, length: i32): string {
  return String.UTF8.decode(take(at, length));
}

/** The last returned string, kept from the garbage collector until the host has read it. */
let returned = new ArrayBuffer(0);

/** Returns a string to the host by writing its address and length to `at`. */
export function returnText(text: string, at: usize): void {
  returned = String.UTF8.encode(text);
  store<usize>(at, changetype<usize>(returned));
  store<i32>(at, returned.byteLength, 4);
}
