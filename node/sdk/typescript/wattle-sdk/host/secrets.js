export { get } from "wattle:secrets/store@0.1.0";
