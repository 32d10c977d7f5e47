// Messages that wait for their subscribers, and those that wait for an operator.

import { commands } from "../command.js";
import { h } from "../dom.js";
import { age, count, moment, node, size } from "../format.js";
import { table } from "../table.js";

const SECONDS = 3;

/** The group, with its site if it has an instance at each. @param {{ group: string, site?: string }} of */
const queue = (of) => (of.site ? `${of.group}:${of.site}` : of.group);

/** The sites of the queues whose group no longer subscribes, and of those that never had a subscriber. */
const UNSUBSCRIBED = "subscription=none";
const UNCLAIMED = "subscription=never";

/** @type {import("../types.js").View} */
export function messages({ summary, place, ask }) {
  const [outbox, parked] = [ask("v1/outbox", SECONDS), ask("v1/outbox/parked", SECONDS)];
  const error = outbox.error ?? parked.error;
  const heading = h("h1", {}, "Messages");
  if (error) return [heading, h("p", { class: "bad" }, error)];
  if (!outbox.value || !parked.value) return [heading, h("p", { class: "quiet" }, "Loading …")];
  const all = /** @type {any[]} */ (outbox.value.groups);
  const groups = all.filter((group) => group.site !== UNCLAIMED && (group.site !== UNSUBSCRIBED || group.waiting + group.parked + group.expired > 0));
  const unclaimed = all.filter((group) => group.site === UNCLAIMED && group.unclaimed + group.expired > 0);
  const gaps = all.flatMap((group) => /** @type {any[]} */ (group.lost ?? []).map((gap) => ({ ...group, ...gap })));
  const unread = /** @type {string[]} */ (outbox.value.unread_stores ?? []);
  const stuck = /** @type {any[]} */ (parked.value.messages);
  const waiting = table(place, "Waiting messages", ["Group", "Waiting", "Size", "Oldest", "Parked", "Expired", "To", "Problem"], groups,
    (group) => [
      group.site === UNSUBSCRIBED ? `${group.group} (unsubscribed)` : queue(group),
      count(group.waiting), size(group.bytes), group.oldest_millis === null ? "–" : age(group.oldest_millis),
      h("span", { class: group.parked > 0 && "bad" }, count(group.parked)), count(group.expired),
      group.bundle ? `${group.bundle.cell}, by bundle` : group.node ? node(summary, group.node) : "–", group.problem ?? "",
    ]);
  const retries = [...new Set(stuck.map((message) => String(message.group)))].flatMap((group) => [
    /** @type {[string, ...string[]]} */ ([`Try those of ${group} again`, "message", "outbox", "retry", group]),
    /** @type {[string, ...string[]]} */ ([`Delete those of ${group}`, "message", "outbox", "drop", group]),
  ]);
  const dismissals = [...new Set(gaps.map((gap) => String(gap.group)))].map((group) =>
    /** @type {[string, ...string[]]} */ ([`Stop reporting those of ${group}`, "message", "outbox", "dismiss", group]));
  return [
    heading,
    h("p", { class: "quiet" }, "Durable messages that this node accepted, and that their subscribers have not handled yet. `wattle message outbox` lists those of all nodes."),
    ...unread.map((store) => h("p", { class: "bad" }, `The messages in ${store} are not listed: it is starting or moving, has no leader, or can't be read.`)),
    groups.length > 0 ? waiting : h("p", {}, "No message has been queued on this node."),
    ...(gaps.length > 0
      ? [h("h2", { class: "bad" }, "Lost by an inbox, and no longer retained"),
          table(place, "Gaps", ["Group", "Published from", "To"], gaps, (gap) =>
            [queue(gap), gap.after === null ? "unknown" : moment(gap.after), moment(gap.until)]),
          commands(summary, dismissals)]
      : []),
    ...(stuck.length > 0
      ? [h("h2", {}, "Parked because their handler failed too often, or skipped"),
          table(place, "Parked messages", ["Group", "Number", "Subject", "Age", "Error"], stuck, (message) =>
            // After a restore the numbers are larger than JavaScript can hold exactly.
            [queue(message), Number.isSafeInteger(message.sequence) ? message.sequence : "see wattle message outbox parked",
              message.subject, age(message.age_millis), message.why]),
          commands(summary, retries)]
      : []),
    ...(unclaimed.length > 0
      ? [h("h2", {}, "Published without a subscriber"),
          table(place, "Unclaimed messages", ["Provider", "Kept", "Expired"], unclaimed, (group) =>
            [group.group, count(group.unclaimed), count(group.expired)])]
      : []),
  ];
}
