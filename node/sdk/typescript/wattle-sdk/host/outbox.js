export { cancel, outcome, schedule, send } from "wattle:messaging/outbox@0.2.0";
