// Runs before the dashboard's scripts, and replaces the summary with one of an office and 100 shops, of which four
// need attention.
{
  const real = fetch;
  const since = Date.now() - 600_000;
  const troubled = {
    "shop-87": { state: "failing", notes: ["the data of chain/shop is on till-1, which can't be reached"] },
    "shop-42": { state: "no-contact", version: "2", since, waiting: 17 },
    "shop-9": { version: "2", notes: ["rolled back: <img src=x> answered the probe with status 500"] },
    "shop-63": { parked: 3, notes: ["3 messages are parked; see: wattle message outbox parked"] },
  };
  const names = ["hq", ...Array.from({ length: 100 }, (_, at) => `shop-${at + 1}`)];
  const site = (name) => [name, { state: "serving", version: "3", attention: name in troubled, ...troubled[name] }];
  const sites = Object.fromEntries(names.map(site));
  const node = (cell, number) => [`${cell}/${number}`, { name: `till-${number}`, cell, seen: "direct" }];
  const nodes = Object.fromEntries(names.flatMap((cell) => [node(cell, 1), node(cell, 2)]));
  const health = { state: "failing", attention: true, summary: "fails at shop-87; no contact with shop-42", sites };
  const till = { wanted: 198, running: Object.keys(nodes).slice(5), per: "cell", digest: "sha256:0", publisher: "p" };
  const summary = {
    mesh: "mesh",
    here: "hq/1",
    flags: [],
    verdict: { level: "bad", sentence: `The app chain ${health.summary}.`, notices: [] },
    sited: true,
    cells: sites,
    nodes,
    apps: { chain: { health, components: { till } } },
    calls: {},
  };
  const start = (stream) => stream.enqueue(new TextEncoder().encode(`${JSON.stringify(summary)}\n`));
  globalThis.fetch = async (path, options) =>
    path === "summary" ? new Response(new ReadableStream({ start })) : real(path, options);
}
