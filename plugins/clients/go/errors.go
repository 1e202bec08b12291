// The errors that an application sees, and the translation of the service's refusals (an
// api.Problem) and of network failures into them.

package leasehold

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"

	"leasehold.invalid/leasehold.git/plugins/clients/go/internal/api"
)

// The ways in which a lock fails. Test for them with [errors.Is].
var (
	// ErrNotAcquired means that the lock is held, the wait is over or would deadlock, or the service
	// has shed the request (refused it because of load).
	ErrNotAcquired = errors.New("the lock was not acquired")
	// ErrDenied means that the request was refused by a policy, or for want of a role or a
	// credential. A retry does not help.
	ErrDenied = errors.New("the lock is denied")
	// ErrUnavailable means that no server could serve the call in time, or the client is closed.
	ErrUnavailable = errors.New("the lock service is unavailable")
	// ErrLost means that another client may hold the lock by now. Work under it may be half done.
	ErrLost = errors.New("the lock is lost")
	// ErrInvalid means that an argument is wrong.
	ErrInvalid = errors.New("the request is invalid")
)

// Holder is a client that holds a lock.
type Holder = struct {
	ClientID string `json:"client_id"`
}

// Error has the service's answer, if there was one. Get it with [errors.As].
type Error struct {
	// Code is stable, such as "held", "wait_timeout" or "would_deadlock".
	Code string `json:"code"`
	// Detail explains the failure to a person. Programs should not depend on its wording.
	Detail string `json:"detail"`
	// Reason is a more specific cause that some codes have, such as "queue_full" for "shed".
	Reason string `json:"reason"`
	// How says how a grant has ended, such as "expired".
	How string `json:"how"`
	// Policy names the policy that has caused the refusal, if any.
	Policy string `json:"policy"`
	// RetryAfterMs is the pause that the server advises.
	RetryAfterMs int64 `json:"retry_after_ms"`
	// Holders are the first holders of a lock that is held.
	Holders []Holder `json:"holders"`
	// Cause is the underlying failure, such as a network error, or nil. [errors.Is] and
	// [errors.As] look into it.
	Cause error `json:"-"`

	// kind is one of the Err variables of this package.
	kind error
}

// NewError returns an error of a kind such as [ErrDenied]. Tests can use it to stand in for the
// service.
func NewError(kind error, code, detail string) *Error {
	return &Error{kind: kind, Code: code, Detail: detail}
}

func (e *Error) Error() string {
	detail := cmp.Or(e.Detail, e.Code, "unknown error")
	if e.kind == nil {
		return detail
	}
	return e.kind.Error() + ": " + detail
}

// Unwrap returns the kind of the error, such as [ErrLost].
func (e *Error) Unwrap() error { return e.kind }

// Is reports whether the cause matches the target.
func (e *Error) Is(target error) bool { return errors.Is(e.Cause, target) }

// As finds the target in the cause.
func (e *Error) As(target any) bool { return errors.As(e.Cause, target) }

func invalidf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrInvalid, fmt.Errorf(format, args...))
}

func closedError() error { return NewError(ErrUnavailable, "", "the client is closed") }

func neverAcquiredError() error { return NewError(ErrLost, "", "the lock was never acquired") }

// publicError translates the errors of [api.Service], and passes all others on.
func publicError(err error) error {
	switch err := err.(type) {
	case *api.Problem:
		return problemError(kindOf(err.Status), err, err.Detail)
	case *api.NoAnswerError:
		return &Error{
			kind:         ErrUnavailable,
			Detail:       err.Error(),
			RetryAfterMs: err.RetryAfter.Milliseconds(),
			Cause:        err.Cause,
		}
	}
	return err
}

// lostError returns the ErrLost for a lock. It has the service's code only if the cause is the
// service's own statement that the grant has ended.
func lostError(resource string, cause error) error {
	// This does not use errors.As. A problem that the cause merely wraps is the failure of the last
	// renewal before the validity ran out, and has not ended the grant.
	if problem, ok := cause.(*api.Problem); ok {
		return problemError(ErrLost, problem, fmt.Sprintf("%q: %s", resource, problem.Detail))
	}
	return &Error{kind: ErrLost, Detail: fmt.Sprintf("%q: %v", resource, cause), Cause: cause}
}

func problemError(kind error, problem *api.Problem, detail string) error {
	return &Error{
		kind:         kind,
		Code:         problem.Code,
		Detail:       detail,
		Reason:       problem.Reason,
		How:          problem.How,
		Policy:       problem.Policy,
		RetryAfterMs: int64(problem.RetryAfter),
		Holders:      problem.Holders,
	}
}

func kindOf(status int) error {
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden:
		return ErrDenied
	case http.StatusConflict, http.StatusGone, http.StatusTooManyRequests:
		return ErrNotAcquired
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		return ErrInvalid
	}
	return ErrUnavailable
}

// isNotFree reports whether an acquire has failed only because somebody holds the lock.
func isNotFree(err error) bool {
	switch codeOf(err) {
	case api.CodeHeld, api.CodeWaitTimeout, api.CodeWouldDeadlock:
		return errors.Is(err, ErrNotAcquired)
	}
	return false
}

// codeOf returns the service's code in an error, or "".
func codeOf(err error) string {
	if refusal, ok := errors.AsType[*Error](err); ok {
		return refusal.Code
	}
	return ""
}
