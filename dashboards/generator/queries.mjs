// Builds the PromQL expressions that several panels use. A parameter `by` lists the labels to keep
// when series are summed. `$__rate_interval` and `$__range` are Grafana's variables for the window
// of a rate and for the dashboard's time range.
//
// The expressions name no cluster or instance. `scoped` adds those matchers when a dashboard is
// built.

/** @param {string} labels */
const sumBy = (labels) => (labels ? `sum by (${labels}) ` : "sum");

/**
 * The rate per second of a counter, summed over all nodes.
 * @param {string} counter
 */
export const rate = (counter, by = "") => `${sumBy(by)}(rate(${counter}[$__rate_interval]))`;

/**
 * The rate of a counter whose series appear only at their first use. PromQL's `rate` misses the
 * first value of a series, which can be a whole flood of requests. So a series that did not exist
 * one interval ago counts as having risen from 0, provided that its node was scraped then. The
 * gauge `leasehold_leading`, which every node exports, gives the time of that scrape.
 *
 * `own` lists the counter's own labels, and all other labels must match that earlier scrape.
 * Otherwise a new label on the scrape job would make every series look new, and its whole total
 * would be drawn as a flood.
 * @param {string} counter
 * @param {string} own
 * @param {string} by
 */
export function rateFromZero(counter, own, by = own) {
  const before = "offset $__rate_interval";
  const seconds = `(time() - timestamp(leasehold_leading ${before}))`;
  const ofNew = `(${counter} unless ${counter} ${before}) / ignoring (${own}) group_left () ${seconds}`;
  return `${sumBy(by)}(${ofNew} or rate(${counter}[$__rate_interval]))`;
}

/**
 * The number of events that a counter has counted in the dashboard's time range.
 * @param {string} counter
 */
export const total = (counter, by = "") => `round(${sumBy(by)}(increase(${counter}[$__range])))`;

/**
 * A quantile of a histogram, such as 0.99. `histogram` is the metric's name without `_bucket`, and
 * may be followed by label matchers.
 * @param {number} rank
 * @param {string} histogram
 */
export function quantile(rank, histogram, by = "") {
  const buckets = histogram.replace(/^\w+/, "$&_bucket");
  // Without observations the quantile is NaN, which the comparison drops.
  return `histogram_quantile(${rank}, ${rate(buckets, by ? `le, ${by}` : "le")}) >= 0`;
}

/**
 * The queries for the P50 and the P99 of a histogram, by legend.
 * @param {string} histogram
 */
export const percentiles = (histogram) => ({
  P50: quantile(0.5, histogram),
  P99: quantile(0.99, histogram),
});

/**
 * The mean of a histogram's observations. It is absent while there are none.
 * @param {string} histogram
 */
export const mean = (histogram) =>
  `${rate(`${histogram}_sum`)} / (${rate(`${histogram}_count`)} > 0)`;

/** The leader's copy of a gauge that every node exports. @param {string} gauge */
export const ofLeader = (gauge) => `max(${gauge} and leasehold_leading == 1)`;

/** The highest value for each `member`. @param {string} query */
export const byMember = (query) => `max by (member) (${query})`;

/**
 * For a table: the result of `query`, or one row with `text` in `column` if the query finds nothing
 * although nodes are scraped. The panel's own text for no data is unfit for a message like "Nothing
 * reported", because it would also show while all nodes are down.
 * @param {string} query
 * @param {string} column
 * @param {string} text
 */
export const orRow = (query, column, text) =>
  `${query} or on () label_replace(group(leasehold_leading), "${column}", "${text}", "", "")`;

/**
 * The rates of shed operations, which were refused because of load, by legend. Those that were shed
 * to protect a domain's slow database are shown apart, because they do not mean that the service is
 * overloaded.
 */
export const SHED = {
  shed: rate('leasehold_shed_total{reason!="holders"}'),
  "slow holders": rate('leasehold_shed_total{reason="holders"}'),
};

/**
 * The number of each domain's holders, and the limit on them while its hold target imposes one, by
 * legend.
 */
export const HOLDERS = {
  "{{domain}}": "max by (domain) (leasehold_domain_holders)",
  "{{domain}}: limit": "max by (domain) (leasehold_domain_holders_limit)",
};

/**
 * The share of each limit that is used, on the fullest node. The limits on remembered requests and
 * on the history are left out, because reaching them is normal.
 */
export const BOUND_USAGE =
  'max by (bound) (leasehold_bound_used{bound!~"remembered_max|history_max"} / (leasehold_bound_max > 0))';

/**
 * Adds the label matchers `matchers` to every selector of the service's metrics, of `up` and of
 * `ALERTS`. A selector that names a job of its own is left as it is.
 * @param {string} query
 * @param {string} matchers
 */
export const scoped = (query, matchers) =>
  query.replace(/\b((?:leasehold|process)_\w+|up|ALERTS)\b(?:\{(.*?)\})?/g, (all, name, own) =>
    own?.includes("job=") ? all : `${name}{${own ? `${matchers}, ${own}` : matchers}}`,
  );
