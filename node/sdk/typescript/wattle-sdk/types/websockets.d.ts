export type Data = string | Uint8Array;
export type Frame = {
    tag: "text";
    val: string;
} | {
    tag: "binary";
    val: Uint8Array;
};
export type OpenRequest = {
    url: URL;
    headers: Headers;
    protocols: string[];
};
export type Acceptance = {
    state?: string;
    protocol?: string;
};
export type Refusal = {
    status: number;
    reason?: string;
};
export type Handler = {
    /**
     *   Accepts or refuses a connection. An exception refuses it with status 500.
     */
    open: (connection: Connection, request: OpenRequest) => Acceptance | Refusal | Promise<Acceptance | Refusal>;
    /**
     * An exception closes the connection.
     */
    message: (connection: Connection, state: string, data: Data) => unknown;
    close?: (connection: Connection, state: string, code: number, reason: string) => unknown;
};
/** @typedef {string | Uint8Array} Data A text message or a binary one. */
/** @typedef {{ tag: "text", val: string } | { tag: "binary", val: Uint8Array }} Frame */
/** @typedef {{ url: URL, headers: Headers, protocols: string[] }} OpenRequest The protocols are those that the client offers. */
/** @typedef {{ state?: string, protocol?: string }} Acceptance The state, such as the user's name, is passed to each later call. */
/** @typedef {{ status: number, reason?: string }} Refusal A response with a status from 400 to 599. */
/**
 * The events of a connection. They arrive in order, and each may reach another instance.
 * @typedef {object} Handler
 * @property {(connection: Connection, request: OpenRequest) => Acceptance | Refusal | Promise<Acceptance | Refusal>} open
 *   Accepts or refuses a connection. An exception refuses it with status 500.
 * @property {(connection: Connection, state: string, data: Data) => unknown} message An exception closes the connection.
 * @property {(connection: Connection, state: string, code: number, reason: string) => unknown} [close]
 */
/** A connection by its id, which is valid on every node. Operations on a closed one fail with `closed`. */
export declare class Connection {
    id: string;
    /** @param {string} id */
    constructor(id: string);
    /**
     * Queues a message at the connection's gateway.
     * @param {Data} data
     */
    send(data: Data): void;
    /** Closes the connection after its queued messages. */
    close(code?: number, reason?: string): void;
    /** @param {string} group */
    join(group: string): void;
    /** @param {string} group */
    leave(group: string): void;
}
/**
 * Queues a message for all connections in a group. The result counts them, and the gateways that did not respond.
 * @param {string} group
 * @param {Data} data
 * @returns {{ connections: number, missedGateways: number }}
 */
export declare function broadcast(group: string, data: Data): {
    connections: number;
    missedGateways: number;
};
/**
 * Export the result as `"wattle:websocket/handler@0.1.0"`.
 * @param {Handler} handler
 */
export declare function onWebSocket(handler: Handler): {
    onOpen(id: string, request: {
        pathWithQuery: string;
        headers: [string, Uint8Array][];
        protocols: string[];
    }): Promise<Acceptance>;
    /** @type {(id: string, state: string, frame: Frame) => Promise<void>} */
    onMessage: (id: string, state: string, frame: Frame) => Promise<void>;
    /** @type {(id: string, state: string, code: number, reason: string) => Promise<void>} */
    onClose: (id: string, state: string, code: number, reason: string) => Promise<void>;
};
