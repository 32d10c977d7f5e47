import { serve } from "#wattle/hono";
import { onWebSocket } from "#wattle/websockets";
import { app } from "./app.ts";
import { live } from "./live.ts";

serve(app);

const sockets = onWebSocket(live);
export { sockets as "wattle:websocket/handler@0.1.0" };
