export { request } from "wattle:requests/requester@0.1.0";
export { isRequest, reply } from "wattle:requests/responder@0.1.0";
