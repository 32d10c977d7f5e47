/**
 * Sends a message to the subscribers that are reachable now, at most once.
 * @param {string} subject
 * @param {string | Uint8Array} body
 */
export declare function publish(subject: string, body: string | Uint8Array): void;
/**
 * Stores a message until every group has handled it, and returns its id.
 * @param {string} subject
 * @param {string | Uint8Array} body
 */
export declare function publishDurable(subject: string, body: string | Uint8Array): {
    publisher: string;
    sequence: bigint;
};
