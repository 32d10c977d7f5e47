import type { Data, Frame } from "../websockets.js";
export type Client = {
    received: Data[];
    groups: Set<string>;
    isClosed: boolean;
};
export declare function send(/** @type {string} */ id: string, /** @type {Frame} */ { val }: Frame): void;
export declare function close(/** @type {string} */ id: string, /** @type {number} */ code: number, /** @type {string} */ reason: string): void;
export declare function join(/** @type {string} */ id: string, /** @type {string} */ group: string): void;
export declare function leave(/** @type {string} */ id: string, /** @type {string} */ group: string): void;
export declare function broadcast(/** @type {string} */ group: string, /** @type {Frame} */ { val }: Frame): {
    connections: number;
    missedGateways: number;
};
