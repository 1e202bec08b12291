// What the live test excuses, and why. An entry that no longer applies fails the test.

/** Queries without data on a healthy cluster. A drill must give each some. */
export const EMPTY_WHEN_HEALTHY = [
  "admission: Refusals by limit",
  "admission: Shed by domain",
  "admission: Time to refuse",
  "annotation: New leader",
  "annotation: Restart",
  "locks: Holders and their limit",
  "locks: Slow holders",
  "locks: Troubled jobs",
  "overview: Firing alerts",
  "overview: Holders and their limit",
  "policies: Failures by kind",
  "policies: Nodes where a version cannot run",
];

/** Families that a healthy cluster does not export. A drill must give their panels data. */
export const ABSENT_WHEN_HEALTHY = [
  "leasehold_domain_holders_limit",
  "leasehold_domain_holders_slowdown",
  "leasehold_job_trouble",
  "leasehold_kind_holders_limit",
];

/** Alerts without a drill. Their selectors must find series, and the rule tests fire them. */
export const NOT_PROVOKED = {
  BackupOld: "Needs a day without a backup.",
  MemberLagging: "Needs a member that answers and stays 5,000 entries behind.",
  NeedsAttentionNow: "Needs a critical concern that no other alert covers, such as a stalled commit.",
  OldWaiter: "Needs a wait of 15 minutes.",
  VersionSkew: "Needs the binary of a second release.",
};

/** Exported families that no panel, rule or runbook reads. */
export const UNUSED = {
  leasehold_grants_passed_on_total: "Released. Succeeded by leasehold_grants_ended_total.",
  leasehold_history_durable_index: "Released. The history is rebuilt from the log after a crash.",
  leasehold_history_records: "Released. Succeeded by leasehold_bound_used.",
  leasehold_log_queue_operations: "Released. leasehold_log_queue_seconds also sees short peaks.",
  leasehold_metadata_bytes: "Released. Succeeded by leasehold_bound_used.",
  leasehold_remembered_requests: "Released. Succeeded by leasehold_bound_used.",
  process_threads: "Standard, for dashboards of any process.",
  process_virtual_memory_bytes: "Standard, for dashboards of any process.",
};
