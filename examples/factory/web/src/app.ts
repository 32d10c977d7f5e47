// The routes. Plants and the office serve the same ones, each from its own database.

import { and, desc, eq, isNull } from "drizzle-orm";
import { Hono, type Context } from "hono";
import { bearerAuth } from "hono/bearer-auth";
import { bodyLimit } from "hono/body-limit";
import { setCookie } from "hono/cookie";
import { csrf } from "hono/csrf";
import { HTTPException } from "hono/http-exception";
import { secureHeaders } from "hono/secure-headers";
import * as z from "zod/mini";
import * as outbox from "#wattle/outbox";
import * as secrets from "#wattle/secrets";
import { alarms, db, escalations, latest, recipes, summaries } from "./db.ts";
import { COOKIE, SESSION_SECONDS, logIn, setPassword, userOf } from "./login.ts";
import { SCRIPT, loginPage, overviewPage } from "./pages.ts";

const Name = z.string().check(z.minLength(1), z.maxLength(64));
const Login = z.object({ name: Name, password: z.string() });
const NewUser = z.object({ name: Name, password: z.string().check(z.minLength(12)) });
const Id = z.object({ id: z.coerce.number() });
const Recipe = z.object({ plant: Name, name: Name, celsius: z.pipe(z.coerce.number(), z.int().check(z.gte(20), z.lte(250))) });

async function form<T>(c: Context, schema: z.ZodMiniType<T>): Promise<T> {
  const result = schema.safeParse(await c.req.parseBody());
  if (!result.success) throw new HTTPException(400, { message: z.prettifyError(result.error) });
  return result.data;
}

/** The plants that have reported to this site. Only the office has any. */
async function plants(): Promise<string[]> {
  const rows = await db.selectDistinct().from(summaries).orderBy(summaries.plant);
  return rows.map((row) => row.plant);
}

export const app = new Hono<{ Variables: { user: string } }>();

app.use(bodyLimit({ maxSize: 4096 }));
app.use(secureHeaders({ contentSecurityPolicy: { defaultSrc: ["'self'"] }, referrerPolicy: "same-origin" }));

app.post("/users", (c, next) => bearerAuth({ token: secrets.require("admin-token") })(c as Context, next), async (c) => {
  const { name, password } = await form(c, NewUser);
  await setPassword(name, password);
  return c.body(null, 204);
});

// The routes below are for browsers, and accept forms only from our own pages.
app.use(csrf());

app.get("/live.js", (c) => c.body(SCRIPT, 200, { "content-type": "text/javascript" }));
app.get("/login", (c) => c.html(loginPage()));

app.post("/login", async (c) => {
  const { name, password } = await form(c, Login);
  const token = await logIn(name, password);
  if (!token) return c.html(loginPage("The name or the password is wrong."), 401);
  setCookie(c, COOKIE, token, { path: "/", secure: true, httpOnly: true, sameSite: "Strict", maxAge: SESSION_SECONDS });
  return c.redirect("/", 303);
});

// The routes below need a login.
app.use(async (c, next) => {
  const user = await userOf(c.req.raw.headers);
  if (!user) return c.redirect("/login", 303);
  c.set("user", user);
  return next();
});

app.get("/", async (c) => {
  const page = overviewPage({
    user: c.get("user"),
    latest: await db.select().from(latest).orderBy(latest.sensor),
    alarms: await db.select().from(alarms).where(isNull(alarms.acknowledgedBy)).limit(100),
    recipe: await db.select().from(recipes).orderBy(desc(recipes.id)).limit(1).get(),
    escalations: await db.select().from(escalations).orderBy(desc(escalations.id)).limit(100),
    plants: await plants(),
  });
  return c.html(page);
});

app.post("/acknowledge", async (c) => {
  const { id } = await form(c, Id);
  await db.transaction(async (tx) => {
    await tx.update(alarms).set({ acknowledgedBy: c.get("user") }).where(and(eq(alarms.id, id), isNull(alarms.acknowledgedBy)));
    outbox.cancel(`alarm-${id}`);
  });
  return c.redirect("/", 303);
});

app.post("/recipes", async (c) => {
  const { plant, ...recipe } = await form(c, Recipe);
  if (!(await plants()).includes(plant)) return c.text("No such plant has reported to this site.", 400);
  outbox.send(plant, "recipes", JSON.stringify(recipe));
  return c.redirect("/", 303);
});
