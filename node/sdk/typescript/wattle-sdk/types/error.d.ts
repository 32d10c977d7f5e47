/** The error of all operations. */
export declare class WattleError extends Error {
    /** The contract's error case, such as `constraint` or `unavailable`; or `invalid` or `not-found` from the SDK. */
    kind: string;
    /**
     * @param {string} kind
     * @param {string} message
     */
    constructor(kind: string, message: string);
}
