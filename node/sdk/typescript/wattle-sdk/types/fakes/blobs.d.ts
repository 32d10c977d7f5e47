export declare const containerExists: (/** @type {string} */ name: string) => boolean;
export declare const getContainer: typeof createContainer;
export declare function createContainer(/** @type {string} */ container: string): {
    hasObject: (/** @type {string} */ name: string) => boolean;
    deleteObject: (/** @type {string} */ name: string) => boolean;
    getData: (/** @type {string} */ name: string, /** @type {bigint} */ start: bigint, /** @type {bigint} */ end: bigint) => Uint8Array<ArrayBuffer>;
    writeData(/** @type {string} */ name: string, /** @type {OutgoingValue} */ value: OutgoingValue): void;
    listObjects: () => {
        readStreamObjectNames: (/** @type {bigint} */ _count: bigint) => [string[], boolean];
    };
};
export declare const IncomingValue: {
    incomingValueConsumeSync: (/** @type {Uint8Array<ArrayBuffer>} */ data: Uint8Array<ArrayBuffer>) => Uint8Array<ArrayBuffer>;
};
export declare class OutgoingValue {
    #private;
    /** @type {((data: Uint8Array) => void) | undefined} */ store: ((data: Uint8Array) => void) | undefined;
    static newOutgoingValue(): OutgoingValue;
    outgoingValueWriteBody(): {
        blockingWriteAndFlush: (/** @type {Uint8Array} */ chunk: Uint8Array) => number;
    };
    static finish(/** @type {OutgoingValue} */ value: OutgoingValue): void;
}
