// The shared routes on workerd. Its SQLite is that of a Durable Object, so the app runs in one.

import { DurableObject } from "cloudflare:workers";
import { items } from "./items.ts";

export class Shop extends DurableObject {
  #app = items((statement, params) => this.ctx.storage.sql.exec(statement, ...params).toArray(), "?");

  fetch(request) {
    return this.#app.fetch(request);
  }
}

export default {
  fetch: (request, env) => env.SHOPS.getByName("shop").fetch(request),
};
