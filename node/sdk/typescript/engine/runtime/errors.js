// Stack traces with the author's files and lines, in the format of Node.js. The engine's own name only the bundle.

import { find } from "../positions.js";
import { define } from "./define.js";

/** @import { Table } from "../positions.js" */

/** A frame of the engine's stack traces. Those of the generated bindings are in `initializer.js`. */
const FRAME = /^(?:\w+\*)?(.*)@(?!.*initializer\.js)[^@ ]*:(\d+):(\d+)$/;

/** Maximum number of frames in a trace, and of causes that are logged. */
const MAX_FRAMES = 32;
const MAX_CAUSES = 8;

/**
 * @param {Table} table
 * @param {number} offset The number of lines in front of the bundle.
 */
export function traceErrors(table, offset) {
  const { get: raw, set } = Object.getOwnPropertyDescriptor(Error.prototype, "stack") ?? {};
  Object.defineProperty(Error.prototype, "stack", {
    configurable: true,
    set,
    get() {
      return [Error.prototype.toString.call(this), ...frames(String(raw?.call(this) ?? ""), table, offset)].join("\n");
    },
  });
  logTraces();
  watchFetch();
  for (const name of /** @type {const} */ (["setTimeout", "setInterval"])) {
    const schedule = globalThis[name];
    define(globalThis, { [name]: (/** @type {any} */ work, /** @type {any[]} */ ...rest) => schedule(watched(work), ...rest) });
  }
}

/**
 * Logs the exceptions of an exported interface's functions.
 * @param {unknown} exported
 */
export function watchExport(exported) {
  if (typeof exported !== "object" || !exported) return;
  // A name with a capital is that of a resource's class.
  for (const [name, work] of Object.entries(exported)) if (/^[a-z]/.test(name)) Reflect.set(exported, name, watched(work));
}

/**
 * Converts the engine's frames, and drops those that have no source.
 * @param {string} stack
 * @param {Table} table
 * @param {number} offset
 */
export function frames(stack, table, offset) {
  return stack.split("\n", MAX_FRAMES).flatMap((frame) => {
    const [, path, line, column] = FRAME.exec(frame) ?? [];
    const position = line && find(table, Number(line) - offset, Number(column));
    if (!position) return [];
    const place = `${position.file}:${position.line}:${position.column}`;
    // An anonymous function is named after its place, as in `outer/<`. The bundler tells equal names apart as `name$1`.
    const name = path
      .split("/")
      .at(-1)
      ?.replace(/<$|\$\d+$/, "");
    return name ? `    at ${name} (${place})` : `    at ${place}`;
  });
}

/** The engine's console shows an error without its trace. */
function logTraces() {
  for (const level of /** @type {const} */ (["debug", "error", "info", "log", "warn"])) {
    const log = console[level].bind(console);
    console[level] = (...values) => log(...values.map((value) => (value instanceof Error ? describe(value) : value)));
  }
}

function describe(/** @type {Error} */ error) {
  const texts = [];
  /** @type {unknown} */
  let cause = error;
  while (cause !== undefined && texts.length < MAX_CAUSES) {
    const [summary, stack] = [String(cause), cause instanceof Error ? (cause.stack ?? "") : ""];
    texts.push(stack.includes(Object(cause).message) ? stack : `${summary}\n${stack}`.trimEnd());
    cause = cause instanceof Error ? cause.cause : undefined;
  }
  return texts.join("\ncaused by ");
}

/** Logs the exceptions of HTTP handlers, and responds with status 500 as the engine would. */
function watchFetch() {
  const { addEventListener: add, removeEventListener: remove } = globalThis;
  /** @type {WeakMap<object, EventListener>} */
  const wrappers = new WeakMap();
  const failed = (/** @type {unknown} */ error) => {
    console.error(error);
    return new Response(null, { status: 500 });
  };
  /** @type {(type: string, listener: any) => any} */
  const wrap = (type, listener) => {
    if (type !== "fetch" || typeof listener !== "function") return listener;
    const wrapper =
      wrappers.get(listener) ??
      ((/** @type {Event} */ event) => {
        const { respondWith, waitUntil } = Object.getPrototypeOf(event);
        define(event, {
          respondWith: (/** @type {unknown} */ response) => respondWith.call(event, Promise.resolve(response).catch(failed)),
          waitUntil: (/** @type {unknown} */ work) => waitUntil.call(event, Promise.resolve(work).catch(console.error)),
        });
        watched(listener)(event);
      });
    wrappers.set(listener, wrapper);
    return wrapper;
  };
  define(globalThis, {
    addEventListener: /** @type {typeof add} */ (
      (/** @type {any[]} */ ...[type, listener, options]) => add.call(globalThis, type, wrap(type, listener), options)
    ),
    removeEventListener: /** @type {typeof remove} */ (
      (/** @type {any[]} */ ...[type, listener, options]) => remove.call(globalThis, type, wrap(type, listener), options)
    ),
  });
}

/**
 * A function that logs an exception of `work`, and throws it again. An error with a `payload` is a WIT result, not a bug.
 * @param {any} work
 */
function watched(work) {
  if (typeof work !== "function") return work;
  const failed = (/** @type {unknown} */ error) => {
    if (error instanceof Error && !("payload" in error)) console.error(error);
    throw error;
  };
  return /** @this {unknown} */ function (/** @type {unknown[]} */ ...values) {
    try {
      const result = work.apply(this, values);
      return result instanceof Promise ? result.catch(failed) : result;
    } catch (error) {
      return failed(error);
    }
  };
}
