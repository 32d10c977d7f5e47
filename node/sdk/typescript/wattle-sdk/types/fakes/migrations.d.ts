/**
 * The database and the forward statements of each migration, in order.
 * @param {string} folder
 * @param {string} database The database of the files that are in no subfolder.
 * @returns {[string, string][]}
 */
export declare function scripts(folder: string, database: string): [string, string][];
