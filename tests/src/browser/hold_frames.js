// Collects the page's requests for a frame, until `releaseFrames` is called.

{
  const request = globalThis.requestAnimationFrame.bind(globalThis);
  const held = [];
  globalThis.requestAnimationFrame = (draw) => held.push(draw);
  globalThis.releaseFrames = () => {
    globalThis.requestAnimationFrame = request;
    for (const draw of held) request(draw);
    return new Promise(request);
  };
}
