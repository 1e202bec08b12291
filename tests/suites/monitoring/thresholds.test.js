// Generates the first paragraph of each runbook from its rule, and checks that it is current.
// This file has only the wording: severities, times and thresholds come from the rules.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ROOT } from "../browser/harness/process.js";
import { read, readYaml } from "./harness/shipped.js";

/** @typedef {{alert: string, record: string, expr: string, for?: string, labels: {severity: string}}} Rule */

/**
 * @typedef {object} Figures
 * @property {string} time How long the condition must last.
 * @property {string} range The period of the first range selector.
 * @property {string} bucket The bound of the first histogram bucket.
 * @property {number[]} limits What the expression compares with, in order.
 */

const PAGE = "docs/runbooks.md";

/** @type {Record<string, string>} */
const UNITS = { s: "second", m: "minute", h: "hour", d: "day" };

/** @param {number} value */
const number = (value) => value.toLocaleString("en");
/** @param {number} share */
const percent = (share) => `${number(share * 100)} %`;

/** @type {Record<string, (figures: Figures) => string>} */
const CONDITIONS = {
  ClusterDown: ({ time }) => `No node has answered Prometheus for ${time}.`,
  NoLeader: ({ time }) => `Nodes run, but none has known a leader for ${time}.`,
  TwoLeaders: ({ time }) => `Two targets of one job and namespace have led for ${time}.`,
  LeaderFlapping: ({ range, limits: [count] }) =>
    `The leader changed more than ${count} times in ${range}.`,
  MemberUnreachable: ({ time }) =>
    `For ${time}, one member has been unable to reach another, and no failed scrape explains it.`,
  MemberUnfit: ({ time }) =>
    `For ${time}, a voter has been reachable, but too unhealthy to count towards a quorum.`,
  DuplicateNode: () =>
    "A second process has [recently](metrics.md#bounds-and-attention) connected with the identity of a running member.",
  MemberLagging: ({ time, limits: [count] }) =>
    `A member has lacked over ${number(count)} log entries for ${time}.`,
  TwoVoters: ({ time }) => `The cluster has had two voters for ${time}.`,
  VersionSkew: ({ time }) => `Nodes have run different releases for ${time}.`,
  BackupOld: ({ limits: [seconds] }) =>
    `For ${seconds / 3600} hours, no saved backup has been reported, and the cluster is older than that.`,
  NotMonitored: ({ time }) =>
    `For ${time}, no job has had \`leasehold\` in its name, or a node is scraped by a job without it.`,
  NodeDown: ({ time }) => `A node has not answered Prometheus for ${time}.`,
  NodeRestarting: ({ range, limits: [count] }) => `A node restarted ${count} times in ${range}.`,
  FsyncSlow: ({ time, range, bucket, limits: [count, share] }) =>
    `For ${time}, over ${percent(share)} of a node's syncs took more than ${bucket} (at least ${count} in ${range}).`,
  DiskLow: ({ time, limits: [share, bytes] }) =>
    `For ${time}, a disk has had less than both ${percent(share)} and ${bytes / 2 ** 30} GiB free, ` +
    "or too little for the [reserve](operating.md#the-disk).",
  DiskFull: ({ time }) => `A node has had only its reserve for ${time}.`,
  NeedsAttentionNow: ({ time }) => `A node has reported a critical concern for ${time}.`,
  NeedsAttention: ({ time }) => `A node has reported one of these codes for ${time}.`,
  OperationsFailing: ({ time, range, limits: [share, count, shareOfFew] }) =>
    `For ${time}, over ${percent(share)} of the operations [failed](monitoring.md#what-counts-as-a-failure). ` +
    `With fewer than ${count} failures in ${range}, the threshold is ${percent(shareOfFew)}.`,
  ErrorBudgetBurn: ({ time, range, limits: [share] }) =>
    `Over ${percent(share)} of the operations failed in ${range}, and failures have gone on for ${time}.`,
  Shedding: ({ time, range, limits: [count] }) =>
    `For ${time}, the cluster has shed at least ${count} operations in every ${range}.`,
  Overloaded: ({ time }) => `For ${time}, [admission control](overload.md) has refused acquires.`,
  AcquireSlow: ({ time, range, bucket, limits: [count, share] }) =>
    `For ${time}, over ${percent(share)} of the acquires took more than ${bucket} (at least ${count} in ${range}).`,
  BoundNear: ({ time, limits: [share] }) =>
    `${percent(share)} of a [bound](operating.md#bounds) has been in use for ${time}. At 100 % requests are refused.`,
  BoundReached: ({ time }) => `A bound has been reached for ${time}.`,
  OldWaiter: ({ time, limits: [seconds] }) =>
    `For ${time}, the oldest waiter has been queued for over ${seconds / 60} minutes.`,
  ExpiriesHigh: ({ time, range, limits: [count, share] }) =>
    `For ${time}, over ${percent(share)} of the grants that ended had expired (at least ${count} in ${range}).`,
  WorkloadFailing: ({ time }) =>
    `For ${time}, one lock, client, job or domain has had [only failures](monitoring.md#health-of-single-workloads).`,
  PolicyFailing: ({ time, range }) =>
    `For ${time}, an enforced policy gave no verdict on some requests in every ${range}.`,
  PolicyDown: ({ time }) =>
    `For ${time}, an enforced policy has failed on every request, ` +
    "or has been quarantined, not compiled or unreadable on the leader.",
  StaleHolders: ({ time, range }) =>
    `For ${time}, clients have used grants that had ended, at least once in every ${range}.`,
};

/** @param {string} file */
function rulesOf(file) {
  /** @type {{rules: Rule[]}[]} */
  const groups = readYaml(`prometheus/${file}`).groups;
  return groups.flatMap((group) => group.rules);
}

const recorded = new Map(rulesOf("recording.yml").map((rule) => [rule.record, rule.expr]));

/**
 * Replaces recorded series by their expressions, unless that would hide a range of their own.
 * @param {string} expr @returns {string}
 */
const expand = (expr) =>
  expr.replace(/\w+:\w+:\w+(\[\w+\])?/g, (selector, range) =>
    range ? selector : expand(recorded.get(selector) ?? assert.fail(selector)),
  );

/** A duration of Prometheus in words. @param {string} [duration] */
function inWords(duration = "") {
  const [, count, unit] = duration.match(/^(\d+)([smhd])$/) ?? [];
  return `${count} ${UNITS[unit]}${count === "1" ? "" : "s"}`;
}

/** The value of a product such as `5 * 2^30`. @param {string} product */
function evaluate(product) {
  const factors = product.split(" * ").map((factor) => factor.split("^").map(Number));
  return factors.reduce((value, [base, exponent = 1]) => value * base ** exponent, 1);
}

/** @param {Rule} rule @returns {Figures} */
function figuresOf(rule) {
  const expanded = expand(rule.expr);
  const comparisons = rule.expr.matchAll(/[<>]=? ([\d.^]+(?: \* [\d.^]+)*)/g);
  const bucketSeconds = Number(expanded.match(/\ble="(.*?)"/)?.[1]);
  return {
    time: inWords(rule.for),
    range: inWords(expanded.match(/\[(\w+)\]/)?.[1]),
    bucket: `${number(bucketSeconds * 1000)} ms`,
    limits: [...comparisons].map(([, product]) => evaluate(product)),
  };
}

/** @param {Rule} rule */
function openingOf(rule) {
  const describe = CONDITIONS[rule.alert.replace(/^Leasehold/, "")];
  assert(describe, `${rule.alert} has no wording in CONDITIONS`);
  const condition = describe(figuresOf(rule));
  assert.doesNotMatch(condition, /undefined|NaN/, `${rule.alert} lacks a figure of its wording`);
  const severity = rule.labels.severity.replace(/^./, (letter) => letter.toUpperCase());
  return `${severity}. ${condition}`;
}

test("each runbook opens with the severity and the thresholds of its rule", () => {
  for (const rule of rulesOf("alerts.yml")) {
    const firstParagraph = new RegExp(`(?<=\n## ${rule.alert}\n\n).+?(?=\n\n)`, "s");
    const opening = openingOf(rule);
    if (process.env.LEASEHOLD_REWRITE_GOLDEN === "1") {
      writeFileSync(join(ROOT, PAGE), read(PAGE).replace(firstParagraph, opening));
    }
    const advice = `${rule.alert} differs: run this test with LEASEHOLD_REWRITE_GOLDEN=1`;
    assert.equal(read(PAGE).match(firstParagraph)?.[0], opening, advice);
  }
});
