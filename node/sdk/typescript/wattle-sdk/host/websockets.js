export { broadcast, close, join, leave, send } from "wattle:websocket/connections@0.1.0";
