import { fire } from "hono/service-worker";
import { onWebSocket } from "#wattle/websockets";
import { app } from "./app.ts";
import { live } from "./live.ts";

// By default, Hono would pass each request for an unknown path on to the network.
fire(app, { fetch: undefined });

const sockets = onWebSocket(live);
export { sockets as "wattle:websocket/handler@0.1.0" };
