/** Returns a greeting for a name. */
export function greeting(name) {
  return `Hello, ${name.trim() || "world"}!\n`;
}
