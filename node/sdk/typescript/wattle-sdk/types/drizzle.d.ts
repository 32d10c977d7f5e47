import type { DrizzleConfig } from "drizzle-orm";
import type { SqliteRemoteDatabase } from "drizzle-orm/sqlite-proxy";
/** @import { DrizzleConfig } from "drizzle-orm" */
/** @import { AsyncRemoteCallback, SqliteRemoteDatabase } from "drizzle-orm/sqlite-proxy" */
/** @import { Database } from "./sql.js" */
/** @import { Value } from "./rows.js" */
/**
 * A Drizzle database. It connects on first use, so top-level code can create it.
 * @template {Record<string, unknown>} [Schema=Record<string, never>]
 * @param {DrizzleConfig<Schema> & { database?: string }} [options]
 * @returns {SqliteRemoteDatabase<Schema>}
 */
export declare function drizzle<Schema extends Record<string, unknown> = Record<string, never>>({ database, ...config }?: DrizzleConfig<Schema> & {
    database?: string;
}): SqliteRemoteDatabase<Schema>;
