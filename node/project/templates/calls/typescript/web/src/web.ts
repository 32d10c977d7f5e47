import { greet } from "app:greeter/greeting";

addEventListener("fetch", (event) => {
  const fetched = event as FetchEvent;
  fetched.respondWith(answer(fetched.request));
});

/** Responds with the other component's greeting. */
async function answer(request: Request): Promise<Response> {
  const headers = { "content-type": "text/plain; charset=utf-8" };
  return new Response(`${greet(await request.text())}\n`, { headers });
}
