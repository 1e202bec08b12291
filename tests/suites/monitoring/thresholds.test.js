// Generates the first paragraph of each runbook from its rule, and checks that it is current.
// This file has only the wording: severities, times and thresholds come from the rules.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ROOT } from "../browser/harness/process.js";
import { read, readYaml } from "./harness/shipped.js";

/** @typedef {{alert: string, record: string, expr: string, for?: string, keep_firing_for?: string, labels: {severity: string}}} Rule */

/**
 * @typedef {object} Figures
 * @property {string} time How long the condition must last.
 * @property {string} kept How long the alert outlasts its condition.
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
  ClusterDown: ({ time }) => `Prometheus has not been able to scrape any node for ${time}.`,
  NoLeader: ({ time }) => `Nodes are running, but none of them has known a leader for ${time}.`,
  TwoLeaders: ({ time }) =>
    `For ${time}, two nodes in the same scrape job and namespace have both claimed to be the leader.`,
  LeaderFlapping: ({ range, limits: [count] }) =>
    `The leader has changed more than ${count} times in the last ${range}.`,
  MemberUnreachable: ({ time }) =>
    `For ${time}, one member has been unable to reach another. ` +
    "Nodes that Prometheus sees as down do not account for this, so the unreachable member may be running.",
  MemberUnfit: ({ time }) =>
    `For ${time}, a voter has been reachable, but too unhealthy to count towards a quorum.`,
  DuplicateNode: () =>
    "A second process has [recently](metrics.md#bounds-and-attention) connected with the identity of a running member.",
  MemberLagging: ({ time, limits: [count] }) =>
    `For ${time}, a member has been more than ${number(count)} log entries behind the leader.`,
  TwoVoters: ({ time }) => `The cluster has had exactly two voters for ${time}.`,
  VersionSkew: ({ time }) => `The nodes have been running different releases for ${time}.`,
  BackupOld: ({ limits: [seconds] }) =>
    `No backup has been reported as saved in the last ${seconds / 3600} hours. ` +
    "The alert does not fire for a cluster that is younger than that.",
  NotMonitored: ({ time }) =>
    `For ${time}, Prometheus has had no scrape job with \`leasehold\` in its name, ` +
    "or has scraped a node in a job whose name lacks that word.",
  NodeDown: ({ time }) => `Prometheus has not been able to scrape a node for ${time}.`,
  NodeRestarting: ({ range, limits: [count] }) =>
    `A node has restarted at least ${count} times in the last ${range}.`,
  FsyncSlow: ({ time, range, bucket, limits: [count, share] }) =>
    `For ${time}, more than ${percent(share)} of a node's disk syncs have taken longer than ${bucket}. ` +
    `The alert fires only if there are at least ${count} such slow syncs in ${range}.`,
  DiskLow: ({ time, limits: [share, bytes] }) =>
    `For ${time}, the free space on a node's disk has been below ${percent(share)} and also below ${bytes / 2 ** 30} GiB. ` +
    "The alert also fires if there is too little space for the node's [disk reserve](operating.md#the-disk).",
  DiskFull: ({ time }) => `For ${time}, a node has had no disk space left except its reserve.`,
  NeedsAttentionNow: ({ time }) =>
    `For ${time}, a node has reported a critical concern: a problem that needs an operator at once.`,
  NeedsAttention: ({ time }) =>
    `For ${time}, a node has reported one of the problems in the table below.`,
  OperationsFailing: ({ time, range, limits: [share, count, shareOfFew] }) =>
    `For ${time}, more than ${percent(share)} of the operations on locks and leases have ` +
    "[failed](monitoring.md#what-counts-as-a-failure). " +
    `If there are fewer than ${count} failures in ${range}, as on a quiet cluster, ` +
    `the alert fires only if more than ${percent(shareOfFew)} have failed.`,
  ErrorBudgetBurn: ({ time, range, limits: [share] }) =>
    `Measured over ${range}, more than ${percent(share)} of the operations have failed, ` +
    `and operations have kept failing for at least ${time}.`,
  Shedding: ({ time, range, limits: [count] }) =>
    `For ${time}, the cluster has been shedding operations at a rate of at least ${count} in ${range}. ` +
    "Refusals for [slow holders](#leaseholdholdersslow) do not count.",
  Overloaded: ({ time }) =>
    `For ${time}, [admission control](overload.md) has been refusing acquires because the cluster is overloaded.`,
  AcquireSlow: ({ time, range, bucket, limits: [count, share] }) =>
    `For ${time}, more than ${percent(share)} of the acquires have taken longer than ${bucket}. ` +
    `The alert fires only if there are at least ${count} such slow acquires in ${range}.`,
  BoundNear: ({ time, limits: [share] }) =>
    `For ${time}, the cluster has used at least ${percent(share)} of one of its [bounds](operating.md#bounds), ` +
    "such as the maximum number of grants. At 100 %, requests that need more are refused.",
  BoundReached: ({ time }) => `For ${time}, the cluster has used 100 % of one of its bounds.`,
  HoldersSlow: ({ time, range }) =>
    `For ${time}, the holders in one domain have been [far slower than usual](monitoring.md#slow-holders), ` +
    `or too slow for their hold target. The alert clears ${range} after the leader last reported that.`,
  OldWaiter: ({ time, limits: [seconds] }) =>
    `A client has been waiting in a lock's queue for more than ${seconds / 60} minutes. ` +
    `The alert fires once there has been such a client for ${time}.`,
  ExpiriesHigh: ({ time, range, limits: [count, share] }) =>
    `For ${time}, more than ${percent(share)} of the grants that ended did so because their lease expired. ` +
    `The alert fires only if at least ${count} grants expire in ${range}.`,
  WorkloadFailing: ({ time }) =>
    `For ${time}, one lock, client, job or domain has had ` +
    "[failures without any success in between](monitoring.md#health-of-single-workloads).",
  JobOverdue: ({ time, kept }) =>
    `For ${time}, a [scheduled job](scheduled-jobs.md#alerts) has been without a success for longer than it allows. ` +
    `The alert clears ${kept} after a run has succeeded in time.`,
  JobFailed: ({ time, kept }) =>
    `The last run of a [scheduled job](scheduled-jobs.md#outcomes) has failed or lost its lock, and the job has not recovered for ${time}. ` +
    `The alert clears ${kept} after a run has succeeded.`,
  PolicyFailing: ({ time, range }) =>
    `For ${time}, an enforced policy has kept failing to give a verdict, on at least one request in every ${range}.`,
  PolicyDown: ({ time }) =>
    `For ${time}, an enforced policy has not worked at all. Either it has failed on every request, ` +
    "or the leader cannot run it because it is quarantined, not compiled or unreadable.",
  StaleHolders: ({ time, range }) =>
    `For ${time}, clients have kept using grants that had already ended, at least once in every ${range}.`,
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
    kept: inWords(rule.keep_firing_for),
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
