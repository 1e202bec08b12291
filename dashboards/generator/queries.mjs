// Recurring PromQL. Queries name no cluster or instance: `scoped` adds those.

/** @param {string} labels */
const sumBy = (labels) => (labels ? `sum by (${labels}) ` : "sum");

/** @param {string} counter */
export const rate = (counter, by = "") => `${sumBy(by)}(rate(${counter}[$__rate_interval]))`;

/**
 * The rate of a counter whose series appear at their first use. `rate` alone misses the first value
 * of a series, which can be a whole flood. A series is new if its node was scraped without it.
 *
 * All labels but the counter's `own` identify that node. Otherwise a new label on the scrape job
 * would make every series new, and its whole total would be drawn as a flood.
 * @param {string} counter @param {string} own @param {string} by
 */
export function rateFromZero(counter, own, by = own) {
  const before = "offset $__rate_interval";
  const seconds = `(time() - timestamp(leasehold_leading ${before}))`;
  const ofNew = `(${counter} unless ${counter} ${before}) / ignoring (${own}) group_left () ${seconds}`;
  return `${sumBy(by)}(${ofNew} or rate(${counter}[$__rate_interval]))`;
}

/** Events in the chosen time range. @param {string} counter */
export const total = (counter, by = "") => `round(${sumBy(by)}(increase(${counter}[$__range])))`;

/** @param {number} rank @param {string} histogram */
export function quantile(rank, histogram, by = "") {
  const buckets = histogram.replace(/^\w+/, "$&_bucket");
  // Without observations the quantile is NaN, which the comparison drops.
  return `histogram_quantile(${rank}, ${rate(buckets, by ? `le, ${by}` : "le")}) >= 0`;
}

/** @param {string} histogram */
export const percentiles = (histogram) => ({
  P50: quantile(0.5, histogram),
  P99: quantile(0.99, histogram),
});

/** @param {string} histogram */
export const mean = (histogram) =>
  `${rate(`${histogram}_sum`)} / (${rate(`${histogram}_count`)} > 0)`;

/** The leader's copy of a gauge that every node exports. @param {string} gauge */
export const ofLeader = (gauge) => `max(${gauge} and leasehold_leading == 1)`;

/** The highest value for each `member`. @param {string} query */
export const byMember = (query) => `max by (member) (${query})`;

/**
 * One row with `text` if nodes answer and `query` finds nothing. A panel's own text for no data
 * would also show while all nodes are down.
 * @param {string} query @param {string} column @param {string} text
 */
export const orRow = (query, column, text) =>
  `${query} or on () label_replace(group(leasehold_leading), "${column}", "${text}", "", "")`;

/** The rates of shed operations by legend. Slow holders stand apart, because they are no overload. */
export const SHED = {
  shed: rate('leasehold_shed_total{reason!="holders"}'),
  "slow holders": rate('leasehold_shed_total{reason="holders"}'),
};

/** Each domain's holders, and their limit while there is one, by legend. */
export const HOLDERS = {
  "{{domain}}": "max by (domain) (leasehold_domain_holders)",
  "{{domain}}: limit": "max by (domain) (leasehold_domain_holders_limit)",
};

/** Leaves out the two bounds that are meant to be reached. */
export const BOUND_USAGE =
  'max by (bound) (leasehold_bound_used{bound!~"remembered_max|history_max"} / (leasehold_bound_max > 0))';

/** Adds `matchers` to every selector without a job. @param {string} query @param {string} matchers */
export const scoped = (query, matchers) =>
  query.replace(/\b((?:leasehold|process)_\w+|up|ALERTS)\b(?:\{(.*?)\})?/g, (all, name, own) =>
    own?.includes("job=") ? all : `${name}{${own ? `${matchers}, ${own}` : matchers}}`,
  );
