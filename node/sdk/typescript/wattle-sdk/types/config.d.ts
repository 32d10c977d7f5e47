/**
 * An optional setting.
 * @param {string} name
 */
export declare function get(name: string): string | undefined;
/**
 * A setting that must exist.
 * @param {string} name
 */
export declare function require(name: string): string;
