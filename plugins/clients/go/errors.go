package leasehold

import (
	"errors"
	"time"
)

// The ways in which a lock fails. Test for them with [errors.Is].
var (
	// ErrNotAcquired means that the lock is held, the wait is over, or the service shed the request.
	ErrNotAcquired = errors.New("the lock was not acquired")
	// ErrDenied means that a policy, a role or a missing credential refuses it. A retry does not help.
	ErrDenied = errors.New("the lock is denied")
	// ErrUnavailable means that no server could serve the call in time.
	ErrUnavailable = errors.New("the lock service is unavailable")
	// ErrLost means that the lock may be somebody else's. Work under it may be half done.
	ErrLost = errors.New("the lock is lost")
	// ErrInvalid means that an argument is wrong.
	ErrInvalid = errors.New("the request is invalid")
)

// Error has the service's answer, if there was one. Get it with [errors.As].
type Error struct {
	Code         string `json:"code"`
	Detail       string `json:"detail"`
	Reason       string `json:"reason"`
	How          string `json:"how"`
	Policy       string `json:"policy"`
	RetryAfterMs int64  `json:"retry_after_ms"`
	// The first holders of a lock that is held.
	Holders []struct {
		ClientID string `json:"client_id"`
	} `json:"holders"`

	kind error
	// The attempt is worth repeating.
	isTransient bool
	// An earlier attempt may have taken effect.
	wasRepeated bool
}

func (e *Error) Error() string { return e.kind.Error() + ": " + e.Detail }

// Unwrap returns one of the errors above.
func (e *Error) Unwrap() error { return e.kind }

func (e *Error) retryAfter() time.Duration { return ms(e.RetryAfterMs) }

func (e *Error) hasEnded() bool {
	return e.Code == "grant_ended" || e.Code == "lease_ended" || e.Code == "not_holder" || e.Code == "not_found"
}

func kindOf(status int) error {
	switch status {
	case 401, 403:
		return ErrDenied
	case 409, 410, 429:
		return ErrNotAcquired
	case 400, 413, 422:
		return ErrInvalid
	}
	return ErrUnavailable
}

func ms(count int64) time.Duration { return time.Duration(count) * time.Millisecond }
