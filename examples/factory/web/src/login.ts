// Users and their sessions. They are in the site's own database, so logins work while its line is down.

import { and, eq, gt, lt } from "drizzle-orm";
import { parse } from "hono/utils/cookie";
import { sha256 } from "hono/utils/crypto";
import * as passwords from "#wattle/passwords";
import { db, sessions, users } from "./db.ts";

/** With this prefix, browsers accept the cookie only from this host, over HTTPS. */
export const COOKIE = "__Host-session";
export const SESSION_SECONDS = 12 * 3600;

/** Only this digest is stored, so that a copy of the database opens no session. */
async function digest(token: string): Promise<string> {
  const hex = await sha256(token);
  if (!hex) throw new Error("the engine has no SHA-256");
  return hex;
}

/** Adds a user, or replaces their password and ends their sessions. */
export async function setPassword(name: string, password: string): Promise<void> {
  const passwordHash = passwords.hash(password);
  await db.batch([
    db.insert(users).values({ name, passwordHash }).onConflictDoUpdate({ target: users.name, set: { passwordHash } }),
    db.delete(sessions).where(eq(sessions.user, name)),
  ]);
}

/** Returns the token of a new session, if the password is right. */
export async function logIn(name: string, password: string): Promise<string | undefined> {
  const [user] = await db.select().from(users).where(eq(users.name, name));
  if (!user) {
    passwords.hash(password); // so that the response time does not reveal which names exist
    return undefined;
  }
  if (!passwords.verify(password, user.passwordHash)) return undefined;

  const token = crypto.randomUUID();
  const expires = new Date(Date.now() + SESSION_SECONDS * 1000);
  await db.batch([
    db.delete(sessions).where(lt(sessions.expires, new Date())),
    db.insert(sessions).values({ tokenHash: await digest(token), user: name, expires }),
  ]);
  return token;
}

/** Returns the user whose session cookie is among the headers. */
export async function userOf(headers: Headers): Promise<string | undefined> {
  const token = parse(headers.get("cookie") ?? "")[COOKIE];
  if (!token) return undefined;
  const isValid = and(eq(sessions.tokenHash, await digest(token)), gt(sessions.expires, new Date()));
  const [session] = await db.select().from(sessions).where(isValid);
  return session?.user;
}
