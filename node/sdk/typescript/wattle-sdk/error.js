/** The error of all operations. */
export class WattleError extends Error {
  /**
   * @param {string} kind
   * @param {string} message
   */
  constructor(kind, message) {
    super(message);
    this.name = "WattleError";
    /** The contract's error case, such as `constraint` or `unavailable`; or `invalid` or `not-found` from the SDK. */
    this.kind = kind;
  }
}
