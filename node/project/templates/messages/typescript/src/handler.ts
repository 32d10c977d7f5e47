import { note } from "./note.ts";

/** A message, as defined by `wattle:messaging`. */
interface Message {
  subject: string;
  body: Uint8Array;
  /** None for a live message, which is delivered at most once. */
  id?: { publisher: string; sequence: bigint };
}

/** Handles messages. Printed output goes to the app's log. */
export const incomingHandler = {
  /** After an error, a durable message is redelivered. */
  handle({ subject, body }: Message): void {
    try {
      console.log(note(subject, body));
    } catch (error) {
      console.error(error);
      // The interface's error type is a string. Throwing anything else terminates the component.
      throw (error as Error).message;
    }
  },
};
