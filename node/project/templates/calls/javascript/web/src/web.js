import { greet } from "app:greeter/greeting";

addEventListener("fetch", (event) => event.respondWith(answer(event.request)));

/** Responds with the other component's greeting. */
async function answer(request) {
  const headers = { "content-type": "text/plain; charset=utf-8" };
  return new Response(`${greet(await request.text())}\n`, { headers });
}
