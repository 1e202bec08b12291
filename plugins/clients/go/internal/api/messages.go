// The bodies of the service's requests and answers. docs/api.md describes their JSON fields.

package api

import (
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/clock"
)

// The service's limits on the fields Holding and Permits of an [Acquire].
const (
	MaxHolding = 256
	MaxPermits = 1024
)

// Mode says whether a grant admits other holders.
type Mode string

// An exclusive lock has one holder. A shared lock may have several.
const (
	Exclusive Mode = "exclusive"
	Shared    Mode = "shared"
)

// Excludes reports whether two grants of one lock with these modes cannot exist together.
func (m Mode) Excludes(other Mode) bool { return m != Shared || other != Shared }

// GrantID names a grant.
type GrantID struct {
	Resource string `json:"resource"`
	Token    int64  `json:"token"`
}

// Acquire asks for a lock. A repeat with the same RequestID gets the same grant or place in the
// lock's queue. Permits, unless it is 0, makes the lock a semaphore for that many holders.
// KeepPlace keeps the place in the queue when Wait runs out, because a repeat will follow.
// ShedEarly asks for a refusal at once if the wait is likely to time out. Holding lists the
// caller's other locks, so that the service can detect a deadlock.
type Acquire struct {
	Resource   string            `json:"resource"`
	ClientID   string            `json:"client_id"`
	RequestID  string            `json:"request_id"`
	Mode       Mode              `json:"mode"`
	Permits    int               `json:"permits,omitempty"`
	TTL        Millis            `json:"ttl_ms"`
	Wait       Millis            `json:"wait_ms,omitempty"`
	KeepPlace  bool              `json:"keep_place,omitempty"`
	ShedEarly  bool              `json:"shed_early,omitempty"`
	HoldTarget Millis            `json:"hold_target_ms,omitempty"`
	Holding    []GrantID         `json:"holding,omitempty"`
	Metadata   map[string]string `json:"metadata,omitempty"`
	Job        *Job              `json:"job,omitempty"`
	// MayBeBatched is set if the request may travel in a batch with other calls. That is so only for
	// the first request of a call, and only without Permits and Holding.
	MayBeBatched bool `json:"-"`
	// IsWaiter exempts the request from the transport's limit on concurrent acquires. It is set for a
	// request that may wait in the lock's queue for long, and for one that only serves to find and
	// release the grant of an abandoned acquire.
	IsWaiter bool `json:"-"`
}

// Job describes the run of a scheduled job that an [Acquire] is for. DueAt is from the caller's
// clock, and must be the same in every attempt.
type Job struct {
	DueAt        time.Time `json:"due_at"`
	AtLeast      Millis    `json:"at_least_ms,omitempty"`
	Period       string    `json:"period,omitempty"`
	UntilSuccess bool      `json:"until_success,omitempty"`
	AlertAfter   Millis    `json:"alert_after_ms,omitempty"`
}

// Outcome says how the work under a lock has ended.
type Outcome string

// The outcomes, as the service spells them.
const (
	Succeeded Outcome = "succeeded"
	Failed    Outcome = "failed"
)

// Report is a release: the grant to end, and what its holder says about the work.
type Report struct {
	GrantID
	// Outcome is set only for the run of a job. AtLeast, unless it is nil, replaces the run's value.
	Outcome Outcome `json:"outcome,omitempty"`
	AtLeast *Millis `json:"at_least_ms,omitempty"`
	// HasFailureHeader reports the failure of work under any other lock. That travels in a header,
	// because a node of release 0.8.0 would refuse the field, and leave the lock held.
	HasFailureHeader bool `json:"-"`
}

// Grant is the answer to an [Acquire].
type Grant struct {
	GrantID
	Mode Mode   `json:"mode"`
	TTL  Millis `json:"ttl_ms"`
	// ValidFor is how long the client may rely on the lock, counted from when it sent the request.
	ValidFor Millis `json:"valid_for_ms"`
	// Slot is the number of a semaphore's permit. It is nil unless the request had permits.
	Slot *int `json:"slot"`
}

// LockHolder is a grant as a reader of its lock sees it.
type LockHolder struct {
	ClientID string            `json:"client_id"`
	Token    int64             `json:"token"`
	Mode     Mode              `json:"mode"`
	Metadata map[string]string `json:"metadata"`
}

// Verb is what an [Operation] does.
type Verb string

// The verbs, as the service spells them in a batch. Take is the verb of an [Acquire].
const (
	Take    Verb = "acquire"
	Renew   Verb = "renew"
	Release Verb = "release"
)

// Batch renews many grants with one request.
type Batch struct {
	Operations []Operation `json:"operations"`
}

// Operation is a part of a [Batch].
type Operation struct {
	Verb Verb `json:"op"`
	GrantID
}

// Result is the outcome of an [Operation].
type Result struct {
	// Problem is nil if the grant was renewed.
	Problem *Problem
	// ValidFor is the validity that a renewal gives, counted from SentAt.
	ValidFor Millis
	SentAt   clock.Instant
}
