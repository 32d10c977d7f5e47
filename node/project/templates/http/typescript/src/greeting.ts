/** Returns a greeting for a name. */
export function greeting(name: string): string {
  return `Hello, ${name.trim() || "world"}!\n`;
}
