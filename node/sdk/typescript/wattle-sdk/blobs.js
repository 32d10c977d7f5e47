// Blob stores. Objects pass through memory as a whole.

import * as host from "#host/blobs";
import { call, dispose, toBytes } from "./internal.js";

/** Maximum size of one `blockingWriteAndFlush`, in bytes. */
const MAX_WRITE = 4096;
/** Number of names that one call lists. */
const PAGE = 1000n;
/** The end of a range that covers any object. */
const END = 2n ** 63n - 1n;

/**
 * Opens a container, and creates it if it is missing.
 * @param {string} name
 */
export function open(name) {
  return new Container(name);
}

/** A collection of objects. */
export class Container {
  #container;

  /** @param {string} name */
  constructor(name) {
    this.#container = call(() => (host.containerExists(name) ? host.getContainer(name) : host.createContainer(name)));
  }

  /** @param {string} name */
  get(name) {
    if (!this.exists(name)) return undefined;
    return call(() => host.IncomingValue.incomingValueConsumeSync(this.#container.getData(name, 0n, END)));
  }

  /**
   * Creates or replaces an object atomically.
   * @param {string} name
   * @param {string | Uint8Array} data
   */
  put(name, data) {
    const bytes = toBytes(data);
    call(() => {
      const value = host.OutgoingValue.newOutgoingValue();
      this.#container.writeData(name, value);
      const stream = value.outgoingValueWriteBody();
      try {
        for (let start = 0; start < bytes.length; start += MAX_WRITE) {
          stream.blockingWriteAndFlush(bytes.slice(start, start + MAX_WRITE));
        }
      } finally {
        dispose(stream);
      }
      host.OutgoingValue.finish(value);
    });
  }

  /** @param {string} name */
  delete(name) {
    call(() => this.#container.deleteObject(name));
  }

  /** @param {string} name */
  exists(name) {
    return call(() => this.#container.hasObject(name));
  }

  /** The names of all objects, sorted. */
  names() {
    const listing = call(() => this.#container.listObjects());
    const pages = [];
    for (;;) {
      const [page, isLast] = call(() => listing.readStreamObjectNames(PAGE));
      pages.push(page);
      if (isLast) break;
    }
    dispose(listing);
    return pages.flat().sort();
  }
}
