import { note } from "./note.js";

/** Handles messages. Printed output goes to the app's log. */
export const incomingHandler = {
  /** After an error, a durable message is redelivered. */
  handle({ subject, body }) {
    try {
      console.log(note(subject, body));
    } catch (error) {
      console.error(error);
      // The interface's error type is a string. Throwing anything else terminates the component.
      throw error.message;
    }
  },
};
