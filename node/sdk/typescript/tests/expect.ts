// Assertions that work in a component too.

import { WattleError } from "#wattle/error";

export function equal<T>(actual: T, expected: NoInfer<T>): void {
  const show = (value: T) => JSON.stringify(value, (_, part) => (typeof part === "bigint" ? `${part}n` : part));
  if (show(actual) !== show(expected)) throw new Error(`expected ${show(expected)}, but got ${show(actual)}`);
}

export function fails(kind: string, work: () => unknown): void {
  try {
    work();
  } catch (error) {
    if (error instanceof WattleError && error.kind === kind) return;
    throw error;
  }
  throw new Error(`expected ${kind} from ${work}`);
}

/** Expects an exception that has `text` in its name or message. */
export async function rejects(text: string, work: () => unknown): Promise<void> {
  try {
    await work();
  } catch (error) {
    if (String(error).includes(text)) return;
    throw error;
  }
  throw new Error(`expected ${text} from ${work}`);
}
