// The options of one request for a lock, with their defaults and checks.

package leasehold

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// A renewal is due with two thirds of the TTL left. With defaultTTL, that leaves time to retry
// through the election of a new leader.
const defaultTTL = 10 * time.Second

// Options describe a request for a lock.
type Options struct {
	// TTL is how long after the death of this process others get the lock. It is 10 s by default.
	TTL time.Duration
	// Wait is how long to wait in the lock's queue. The deadline of the context ends the wait too.
	Wait time.Duration
	// Shared lets other shared holders have the lock at the same time. A shared lock's token cannot
	// protect writes to storage, because several holders have valid tokens at once.
	Shared bool
	// MaxHold, unless it is 0, is the time after which the lock is lost. If the work has not
	// released it one second later, the client does.
	MaxHold time.Duration
	// HoldTarget, unless it is 0, is the longest hold that is still of use, from 50 ms to 1 h. Take
	// half of your shortest time limit. While most holders with this target take longer, the service
	// sheds the surplus requests. It never ends a hold. By default, the domain's target applies.
	HoldTarget time.Duration
	// ShedEarly makes the request fail at once if the service predicts that its wait would time out.
	ShedEarly bool
	// Metadata is shown to policies and to readers of the lock.
	Metadata map[string]string
	// Holding lists the locks that stay held until this request ends, so that a wait that would
	// deadlock is refused at once. See [Task] for the locks that are added automatically.
	Holding []*Guard
	// Permits, unless it is nil, makes the lock a semaphore for 1 to 1024 holders, and implies
	// Shared. Set it with [Permits]. Each holder has a [Guard.Slot].
	Permits *int

	// The remaining options describe a scheduled job, and are only for [Client.RunIfFree].

	// Period names the period that the run is for, such as "2027-01-08", in at most 64 bytes. Each
	// period runs only once.
	Period string
	// UntilSuccess lets the run repeat one that has failed or was lost. Set it only for work that is
	// safe to repeat.
	UntilSuccess bool
	// AlertAfter, unless it is 0, makes the job overdue if no run that began within this time has
	// succeeded.
	AlertAfter time.Duration
}

// Permits returns a value for [Options.Permits]. The field is a pointer so that a limit of 0, as
// from a missing setting, is an error instead of meaning that the lock is no semaphore.
func Permits(n int) *int { return &n }

func (o Options) validate() error {
	if o.Permits != nil && (*o.Permits < 1 || *o.Permits > api.MaxPermits) {
		return invalidf("Permits is %d, and must be 1 to %d", *o.Permits, api.MaxPermits)
	}
	if len(o.Holding) > api.MaxHolding {
		return invalidf("Holding has %d guards, and the limit is %d", len(o.Holding), api.MaxHolding)
	}
	if i := slices.Index(o.Holding, nil); i >= 0 {
		return invalidf("Holding[%d] is nil", i)
	}
	return cmp.Or(
		validateDuration("TTL", o.TTL),
		validateDuration("Wait", o.Wait),
		validateDuration("MaxHold", o.MaxHold),
		validateDuration("HoldTarget", o.HoldTarget),
	)
}

// validateDuration refuses a negative duration, and one below a millisecond. The latter is most
// likely a number without a unit, which Go takes for nanoseconds.
func validateDuration(name string, span time.Duration) error {
	if span != 0 && span < time.Millisecond {
		return invalidf("%s is %v, and must be 0 or at least 1ms", name, span)
	}
	return nil
}

func (o Options) mode() api.Mode {
	if o.Shared || o.Permits != nil {
		return api.Shared
	}
	return api.Exclusive
}

func (o Options) permits() int {
	if o.Permits == nil {
		return 0
	}
	return *o.Permits
}

func (o Options) ttl() time.Duration { return cmp.Or(o.TTL, defaultTTL) }

// explainTTL words the service's refusal of the TTL in terms of the caller's option.
func (o Options) explainTTL(refusal *api.Problem) string {
	var least, most api.Millis
	if _, err := fmt.Sscanf(refusal.Allowed, "%d to %d", &least, &most); err != nil {
		return refusal.Detail
	}
	return fmt.Sprintf("TTL is %v, but the service allows a TTL of %v to %v",
		o.ttl(), least.Duration(), most.Duration())
}
