export type Boundary = {
    kind: "begin";
} | {
    kind: "end";
    commits: boolean;
    chains: boolean;
};
export type Control = Boundary | {
    kind: "savepoint" | "release" | "rollback-to";
    name: string;
};
/**
 * @param {string} statement
 * @returns {Control | undefined} `undefined` for an ordinary statement.
 */
export declare function parse(statement: string): Control | undefined;
