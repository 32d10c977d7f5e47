export { open } from "wasi:keyvalue/store@0.2.0-draft2";
export { Cas, increment, swap } from "wasi:keyvalue/atomics@0.2.0-draft2";
export { setExpiring } from "wattle:keyvalue/expiry@0.1.0";
