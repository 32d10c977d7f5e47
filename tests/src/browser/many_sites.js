// Runs before the dashboard's scripts, and replaces the summary with one of an office and 1,000 shops. One fails, one has
// rolled back, and the last 100 are silent. Ids and fields are as long as real ones, since this is also a benchmark.
{
  const real = fetch;
  const markup = "<img src=x onerror=document.body.remove()>";
  const start = Date.now() - 600_000;
  const keys = ["hq", ...Array.from({ length: 1000 }, (_, at) => `shop-${at + 1}`)];
  const silent = keys.slice(-100);
  const id = (key, number) => `${key}-${number}`.padStart(52, "0");
  const byKey = (value) => Object.fromEntries(keys.map((key) => [key, value(key)]));
  const stateOf = (key) => (key === "shop-87" ? "failing" : silent.includes(key) ? "no-contact" : "serving");

  const sites = byKey((key) => ({
    name: key === "shop-9" ? "München" : key,
    contact: silent.includes(key) ? "lost" : "connected",
    state: key === "shop-9" ? "warning" : stateOf(key),
    machines: [id(key, 1), id(key, 2)],
  }));
  const node = (cell, number) => [id(cell, number), {
    name: `till-${number} (${cell})`, cell, seen: "direct", labels: `cell=${cell}, role=till`, data: ["chain/shop"],
    version: "0.4.0", http: "0.0.0.0:8080", address: "/ip4/192.0.2.1/udp/4747/quic-v1", rtt: "20 ms", disk: "ok",
  }];
  const nodes = Object.fromEntries(keys.flatMap((key) => [node(key, 1), node(key, 2)]));

  const problem = (kind, site, text, advice, more) =>
    [`${kind}/${site}`, { kind, site, text, advice, start, critical: true, affects: ["chain"], ...more }];
  const problems = Object.fromEntries([
    problem("update-failed", "shop-9", `chain has a failed update at ${markup}`, "see: wattle help failed-update", { critical: false }),
    ...silent.map((key) => problem("site-silent", key, `no contact with ${key}`, "see: wattle help no-contact")),
    problem("app-failing", "shop-87", "chain/till fails at shop-87", "read the error: wattle status chain --site 'line=a; b'"),
  ]);

  const notes = { "shop-87": [{ text: "chain/till fails on till-1", error: `a raw error: ${markup}` }] };
  const health = {
    state: "failing", attention: true, summary: "fails at shop-87; no contact with 100 sites",
    sites: byKey((key) => ({ state: stateOf(key), version: "3", waiting: 0, parked: 0, notes: notes[key] })),
  };
  const update = {
    state: "partial", unit: "site", done: 900, total: 1001, pilots: ["shop-1"], window: '"0 2 * * *" for 3h',
    detail: "a raw error",
    steps: byKey((key) => (key === "shop-9" ? { state: "went-back", why: "a raw error" } : { state: silent.includes(key) ? "not-seen" : "done" })),
  };
  const till = { wanted: 1800, running: Object.keys(nodes).slice(4, 1802), per: "cell", digest: "sha256:0", publisher: "p" };
  const summary = {
    mesh: "mesh",
    here: id("hq", 1),
    flags: ["--data", "/a b"],
    verdict: { level: "bad", sentence: "The app chain fails at shop-87; no contact with 100 of 1001 sites." },
    problems,
    sites,
    nodes,
    apps: { chain: { health, update, components: { till } } },
    calls: {},
  };
  const line = new TextEncoder().encode(`${JSON.stringify(summary)}\n`);
  globalThis.fetch = async (path, options) =>
    path === "summary" ? new Response(new ReadableStream({ start: (stream) => stream.enqueue(line) })) : real(path, options);
}
