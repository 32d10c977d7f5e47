// The app on a node: the shared routes, and a login that stores a session.

import { setCookie } from "hono/cookie";
import { auth } from "hono/utils/basic-auth";
import { serve } from "#wattle/hono";
import * as passwords from "#wattle/passwords";
import * as sql from "#wattle/sql";
import { items } from "./items.ts";

const app = items((statement, params) => sql.open().query(statement, params), "$1");

app.post("/users", (c) => {
  const given = auth(c.req.raw);
  if (!given) return c.text("no credentials", 400);
  const hash = passwords.hash(given.password);
  sql.open().execute("INSERT OR REPLACE INTO users VALUES ($1, $2)", [given.username, hash]);
  return c.text(hash);
});

app.post("/login", (c) => {
  const given = auth(c.req.raw);
  if (!given) return c.text("no credentials", 400);
  const db = sql.open();
  const [user] = db.query("SELECT hash FROM users WHERE name = $1", [given.username], { hash: "string" });
  if (!user || !passwords.verify(given.password, user.hash)) return c.text("wrong name or password", 401);

  const token = crypto.randomUUID();
  db.execute("INSERT INTO sessions VALUES ($1, $2)", [token, given.username]);
  setCookie(c, "session", token, { httpOnly: true });
  return c.text("welcome");
});

serve(app);
