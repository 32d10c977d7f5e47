import type { Message } from "../handlers.js";
import type { Tables } from "./outbox.js";
/** @import { Message } from "../handlers.js" */
/** @import { Tables } from "./outbox.js" */
declare class State {
    /** @type {Map<string, string>} */ config: Map<string, string>;
    /** @type {Map<string, Uint8Array>} */ secrets: Map<string, Uint8Array>;
    /** @type {Map<string, Map<string, { value: Uint8Array, deadline: number }>>} */ buckets: Map<string, Map<string, {
        value: Uint8Array;
        deadline: number;
    }>>;
    /** @type {Map<string, Map<string, Uint8Array>>} */ containers: Map<string, Map<string, Uint8Array>>;
    /** @type {Map<string, { close(): void, abandon(): void }>} */ databases: Map<string, {
        close(): void;
        abandon(): void;
    }>;
    /** @type {Map<string, (message: Message) => unknown>} */ responders: Map<string, (message: Message) => unknown>;
    /** @type {Map<string, import("./websockets.js").Client>} */ clients: Map<string, import("./websockets.js").Client>;
    /** @type {Message[]} */ published: Message[];
    /** @type {Message[] | undefined} */ uncommitted: Message[] | undefined;
    /** @type {Tables} */ outbox: Tables;
    /** @type {Tables | undefined} The outbox as the open transaction sees it. */ draft: Tables | undefined;
    /** @type {{ origin: string, rejection?: string } | undefined} */ handling: {
        origin: string;
        rejection?: string;
    } | undefined;
    /** @type {string | undefined} */ originApp: string | undefined;
    hasOutbox: boolean;
    sequence: bigint;
    now: number;
}
export declare let state: State;
/** Empties all fakes. */
export declare function reset(): void;
/**
 * An error as the bindings throw it.
 * @param {string} tag
 * @param {string} val
 */
export declare function failure(tag: string, val: string): Error & {
    payload: {
        tag: string;
        val: string;
    };
};
export {};
