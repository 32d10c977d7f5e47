export { publish, publishDurable } from "wattle:messaging/producer@0.1.0";
