export { containerExists, createContainer, getContainer } from "wasi:blobstore/blobstore@0.2.0-draft";
export { IncomingValue, OutgoingValue } from "wasi:blobstore/types@0.2.0-draft";
