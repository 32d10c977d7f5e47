export { hash, verify } from "wattle:passwords/hashing@0.1.0";
