// The tablets' WebSockets. The component `line` broadcasts each reading to their group.

import type { Handler } from "#wattle/websockets";
import { userOf } from "./login.ts";

export const live: Handler = {
  async open(connection, { headers }) {
    // Any website can open a WebSocket. The route's `origins` can't list our own, which differs at each site.
    const own = `${headers.get("x-forwarded-proto")}://${headers.get("x-forwarded-host")}`;
    if (headers.get("origin") !== own) return { status: 403, reason: "the page is from another origin" };

    const user = await userOf(headers);
    if (!user) return { status: 401, reason: "log in first" };
    connection.join("tablets");
    return { state: user };
  },
  message: (connection) => connection.close(1003, "tablets only listen"),
};
