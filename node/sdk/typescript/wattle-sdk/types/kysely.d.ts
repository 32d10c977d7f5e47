import type { Dialect } from "kysely";
/** @import { CompiledQuery, DatabaseConnection, Dialect, QueryResult } from "kysely" */
/** @import { Value } from "./rows.js" */
/**
 * The `dialect` of a Kysely database. It connects on first use, so top-level code can create it.
 * @returns {Dialect}
 */
export declare function dialect(database?: string): Dialect;
