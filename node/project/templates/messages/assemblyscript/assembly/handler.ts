import { returnText, take, takeText } from "./abi";
import { note } from "./note";

export { cabi_realloc } from "./abi";

/** The return area from which the host reads the result. */
const result = memory.data(12, 4);

/**
 * Handles a message, passed as its subject, its body and, if it is durable, its id. Printed output goes to the
 * app's log.
 */
export function handle(
  subject: usize, subjectLength: i32, body: usize, bodyLength: i32,
  hasId: u32, publisher: usize, publisherLength: i32, sequence: u64,
): usize {
  heap.free(publisher);
  const about = takeText(subject, subjectLength);
  const line = note(about, take(body, bodyLength));
  if (line === null) {
    returnText(`${about}: expected text`, result + 4);
  } else {
    console.log(line);
  }
  // After an error, a durable message is redelivered.
  store<u8>(result, line === null ? 1 : 0);
  return result;
}
