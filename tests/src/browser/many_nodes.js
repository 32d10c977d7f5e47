// Runs before the dashboard's scripts, and replaces each summary with one of 200 nodes and 1,000 components. A
// load changes ten times a second, while a real mesh sends at most one update a second.
{
  const real = fetch;
  const numbers = (count) => [...Array(count).keys()];
  const id = (number) => `node${number}`;
  const node = (number) => [id(number), { name: `shop-${number}`, cell: `site-${number % 5}`, seen: number ? "direct" : "here" }];
  const site = (number) => [`site-${number}`, { name: `site-${number}`, contact: "connected", state: "serving", machines: [] }];
  const component = (number) => ({ wanted: 1, running: [id(number % 200)], digest: "sha256:0", publisher: "p", calls: number });
  const parts = (app) => Object.fromEntries(numbers(10).map((part) => [`part${part}`, component(app * 10 + part)]));
  const summary = {
    mesh: "mesh",
    here: id(0),
    flags: [],
    verdict: { level: "good", sentence: "All 100 apps serve." },
    problems: {},
    sites: Object.fromEntries(numbers(5).map(site)),
    nodes: Object.fromEntries(numbers(200).map(node)),
    apps: Object.fromEntries(numbers(100).map((app) => [`app${app}`, { components: parts(app) }])),
    calls: Object.fromEntries(numbers(40).map((from) => [id(from), { [id(from + 5)]: { total: 1, rate: 5 } }])),
  };
  const line = (value) => new TextEncoder().encode(`${JSON.stringify(value)}\n`);
  const start = (stream) => {
    let total = 1;
    stream.enqueue(line(summary));
    setInterval(() => stream.enqueue(line({ calls: { [id(0)]: { [id(5)]: { total: ++total, rate: total % 9 } } } })), 100);
  };
  globalThis.fetch = async (path, options) =>
    path === "summary" ? new Response(new ReadableStream({ start })) : real(path, options);
}
