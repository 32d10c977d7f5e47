import { state } from "./state.js";

export const get = (/** @type {string} */ name) => state.secrets.get(name);
