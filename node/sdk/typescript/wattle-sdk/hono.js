// Serves an app of the web framework Hono. The project installs `hono`.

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
export function serve(app) {
  // Hono compiles its routes when it first matches a path, which would be in each request's new instance. Top-level code runs
  // only once, during the build. No fixed route has this path, so the expressions of the others are compiled too.
  for (const method of new Set(["GET", ...app.routes.map((route) => route.method)])) app.router.match(method, "/ ");

  addEventListener("fetch", (event) => {
    const fetched = /** @type {FetchEvent} */ (event);
    fetched.respondWith(app.fetch(fetched.request, {}, fetched));
  });
}
