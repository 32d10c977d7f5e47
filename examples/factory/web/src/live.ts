// The tablets' WebSockets. The component `line` broadcasts each reading to their group.

import type { Handler } from "#wattle/websockets";
import { userOf } from "./login.ts";

export const live: Handler = {
  async open(connection, { headers }) {
    const user = await userOf(headers);
    if (!user) return { status: 401, reason: "log in first" };
    connection.join("tablets");
    return { state: user };
  },
  message: (connection) => connection.close(1003, "tablets only listen"),
};
