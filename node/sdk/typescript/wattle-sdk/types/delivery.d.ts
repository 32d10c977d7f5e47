/** The site at which the message was published, as `send` accepts it, if that is known. */
export declare function origin(): string | undefined;
/** The app through whose provider the message was published, if that is known. */
export declare function originApp(): string | undefined;
/**
 * Fails the message for good, even if the handler catches the exception. A durable message is parked at once.
 * @param {unknown} reason
 * @returns {never}
 */
export declare function reject(reason: unknown): never;
