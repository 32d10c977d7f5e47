/** Returns a greeting for a name. */
export function greeting(name: string): string {
  const known = name.trim();
  return `Hello, ${known.length ? known : "world"}!\n`;
}
