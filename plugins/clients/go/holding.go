// Finds the locks that a caller holds while it asks for another lock.
//
// An acquire lists these locks in its field "holding", so that the service can refuse a wait that
// would deadlock. They are the guards in [Options.Holding], and the guards of the running tasks
// from within which the call is made.

package leasehold

import (
	"context"
	"slices"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/goroutine"
)

// scope records a running [Task] in the task's context. Nested tasks form a list through outer.
//
// A context alone does not prove that the task waits for a request, since a context is also passed
// to goroutines that outlive the task. But a request on the task's own goroutine, while the guard
// is held, is a call from within the task: the task cannot return before the request does.
type scope struct {
	guard     *Guard
	goroutine goroutine.ID
	outer     *scope
}

type scopeKey struct{}

func withScope(ctx context.Context, guard *Guard) context.Context {
	inner := &scope{guard: guard, goroutine: goroutine.Current(), outer: innermostScope(ctx)}
	return context.WithValue(ctx, scopeKey{}, inner)
}

func innermostScope(ctx context.Context) *scope {
	s, _ := ctx.Value(scopeKey{}).(*scope)
	return s
}

// enclosing returns this client's guards whose tasks run on the caller's goroutine.
func (c *Client) enclosing(ctx context.Context) []*Guard {
	innermost := innermostScope(ctx)
	if innermost == nil {
		return nil
	}
	caller := goroutine.Current()
	var guards []*Guard
	for s := innermost; s != nil; s = s.outer {
		if s.guard.client == c && s.goroutine.Is(caller) {
			guards = append(guards, s.guard)
		}
	}
	return guards
}

// holding returns the grants that stay held while the caller waits for a resource. isReentry is set
// if one of them is this client's grant of that same resource, in a mode that excludes the request.
// Such a wait could never succeed.
func (c *Client) holding(
	ctx context.Context, resource string, options Options,
) (grants []api.GrantID, isReentry bool) {
	for _, guard := range append(c.enclosing(ctx), options.Holding...) {
		grant := guard.grant
		if guard.State() == Lost || slices.Contains(grants, grant.GrantID) {
			continue
		}
		if guard.client == c && grant.Resource == resource && grant.Mode.Excludes(options.mode()) {
			isReentry = true
		}
		if len(grants) < api.MaxHolding {
			grants = append(grants, grant.GrantID)
		}
	}
	return grants, isReentry
}
