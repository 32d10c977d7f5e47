// The routes that Wattle and workerd share.

import { Hono } from "hono";

/** Runs a statement, and returns its rows. */
export type Query = (statement: string, params: number[]) => object[];

const SET_UP = [
  "CREATE TABLE IF NOT EXISTS items (id INTEGER PRIMARY KEY, name TEXT NOT NULL, cents INTEGER NOT NULL)",
  `WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 10000)
   INSERT OR REPLACE INTO items SELECT n, 'item ' || n, n * 10 FROM numbers`,
  "CREATE TABLE IF NOT EXISTS users (name TEXT PRIMARY KEY, hash TEXT NOT NULL)",
  "CREATE TABLE IF NOT EXISTS sessions (token TEXT PRIMARY KEY, user TEXT NOT NULL)",
];

/** `marker` is the database's form of the first parameter. */
export function items(query: Query, marker: string): Hono {
  return new Hono()
    .post("/set-up", (c) => {
      for (const statement of SET_UP) query(statement, []);
      return c.text("ok");
    })
    .get("/items/:id", (c) => {
      const [item] = query(`SELECT id, name, cents FROM items WHERE id = ${marker}`, [Number(c.req.param("id"))]);
      return item ? c.json(item) : c.notFound();
    });
}
