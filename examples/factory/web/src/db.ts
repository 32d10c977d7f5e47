// The columns of `../sql` that the pages use.

import { integer, real, sqliteTable, text } from "drizzle-orm/sqlite-core";
import { drizzle } from "#wattle/drizzle";

export const db = drizzle();

export const users = sqliteTable("users", {
  name: text().primaryKey(),
  passwordHash: text("password_hash").notNull(),
});

export const sessions = sqliteTable("sessions", {
  tokenHash: text("token_hash").primaryKey(),
  user: text().notNull(),
  expires: integer({ mode: "timestamp" }).notNull(),
});

export const latest = sqliteTable("latest", {
  sensor: text().primaryKey(),
  celsius: real().notNull(),
});

export const alarms = sqliteTable("alarms", {
  id: integer().primaryKey(),
  sensor: text().notNull(),
  celsius: real().notNull(),
  acknowledgedBy: text("acknowledged_by"),
});

export const recipes = sqliteTable("recipes", {
  id: integer().primaryKey(),
  name: text().notNull(),
  celsius: integer().notNull(),
});

export const escalations = sqliteTable("escalations", {
  id: integer().primaryKey(),
  plant: text().notNull(),
  sensor: text().notNull(),
  celsius: real().notNull(),
  at: text().notNull(),
});

export const summaries = sqliteTable("summaries", {
  plant: text().notNull(),
});
