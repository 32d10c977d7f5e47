export { origin, originApp, reject } from "wattle:messaging/delivery@0.2.0";
