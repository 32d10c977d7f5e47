// Messages that wait for their subscribers, and those that wait for an operator.

import { commands } from "../command.js";
import { h } from "../dom.js";
import { age, count, node, size } from "../format.js";
import { table } from "../table.js";

const SECONDS = 3;

/** The group, with its site if it has an instance at each. @param {{ group: string, site?: string }} of */
const queue = (of) => (of.site ? `${of.group}:${of.site}` : of.group);

/** @type {import("../types.js").View} */
export function messages({ summary, place, ask }) {
  const [outbox, parked] = [ask("v1/outbox", SECONDS), ask("v1/outbox/parked", SECONDS)];
  const error = outbox.error ?? parked.error;
  const heading = h("h1", {}, "Messages");
  if (error) return [heading, h("p", { class: "bad" }, error)];
  if (!outbox.value || !parked.value) return [heading, h("p", { class: "quiet" }, "Loading …")];
  const groups = /** @type {any[]} */ (outbox.value.groups);
  const stuck = /** @type {any[]} */ (parked.value.messages);
  const waiting = table(place, "Waiting messages", ["Group", "Waiting", "Size", "Oldest", "Parked", "Expired", "To", "Problem"], groups,
    (group) => [
      queue(group), count(group.waiting), size(group.bytes), group.oldest_millis === null ? "–" : age(group.oldest_millis),
      h("span", { class: group.parked > 0 && "bad" }, count(group.parked)), count(group.expired),
      group.bundle ? `${group.bundle.cell}, by bundle` : group.node ? node(summary, group.node) : "–", group.problem ?? "",
    ]);
  const retries = [...new Set(stuck.map((message) => String(message.group)))].flatMap((group) => [
    /** @type {[string, ...string[]]} */ ([`Try those of ${group} again`, "message", "outbox", "retry", group]),
    /** @type {[string, ...string[]]} */ ([`Delete those of ${group}`, "message", "outbox", "drop", group]),
  ]);
  return [
    heading,
    h("p", { class: "quiet" }, "Durable messages that this node accepted, and that their subscribers have not handled yet. `wattle message outbox` lists those of all nodes."),
    groups.length > 0 ? waiting : h("p", {}, "No message has been queued on this node."),
    ...(stuck.length > 0
      ? [h("h2", {}, "Parked because their handler failed too often"),
          table(place, "Parked messages", ["Group", "Number", "Subject", "Age", "Error"], stuck, (message) =>
            // After a restore the numbers are larger than JavaScript can hold exactly.
            [queue(message), Number.isSafeInteger(message.sequence) ? message.sequence : "see wattle message outbox parked",
              message.subject, age(message.age_millis), message.why]),
          commands(summary, retries)]
      : []),
  ];
}
