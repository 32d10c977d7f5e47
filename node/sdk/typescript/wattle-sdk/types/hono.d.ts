export type App = {
    fetch: (request: Request, bindings: any, event: any) => Response | Promise<Response>;
    router: {
        match(method: string, path: string): unknown;
    };
    routes: {
        method: string;
    }[];
};
/**
 * The parts of an app that are used here. They are the same in Hono 4 and 5.
 * @typedef {object} App
 * @property {(request: Request, bindings: any, event: any) => Response | Promise<Response>} fetch
 * @property {{ match(method: string, path: string): unknown }} router
 * @property {{ method: string }[]} routes
 */
/**
 * Lets `app` answer the component's HTTP requests. Call it from top-level code, after the last route has been added.
 * @param {App} app
 */
export declare function serve(app: App): void;
