import { state } from "./state.js";

export const containerExists = (/** @type {string} */ name) => state.containers.has(name);
export const getContainer = createContainer;

export function createContainer(/** @type {string} */ container) {
  /** @type {Map<string, Uint8Array>} */
  const objects = state.containers.get(container) ?? new Map();
  state.containers.set(container, objects);
  return {
    hasObject: (/** @type {string} */ name) => objects.has(name),
    deleteObject: (/** @type {string} */ name) => objects.delete(name),
    getData: (/** @type {string} */ name, /** @type {bigint} */ start, /** @type {bigint} */ end) =>
      Uint8Array.from(objects.get(name) ?? []).slice(Number(start), Number(end + 1n)),
    writeData(/** @type {string} */ name, /** @type {OutgoingValue} */ value) {
      value.store = (data) => objects.set(name, data);
    },
    listObjects: () => ({
      readStreamObjectNames: (/** @type {bigint} */ _count) => /** @type {[string[], boolean]} */ ([[...objects.keys()], true]),
    }),
  };
}

export const IncomingValue = { incomingValueConsumeSync: (/** @type {Uint8Array<ArrayBuffer>} */ data) => data };

export class OutgoingValue {
  /** @type {Uint8Array[]} */ #chunks = [];
  /** @type {((data: Uint8Array) => void) | undefined} */ store;

  static newOutgoingValue() {
    return new OutgoingValue();
  }

  outgoingValueWriteBody() {
    return { blockingWriteAndFlush: (/** @type {Uint8Array} */ chunk) => this.#chunks.push(chunk) };
  }

  static finish(/** @type {OutgoingValue} */ value) {
    value.store?.(Buffer.concat(value.#chunks));
  }
}
