// Recognises the error with which a database refuses a stale fencing token, without importing any
// database driver. A token is stale if the storage has already seen a higher one.

package leasehold

import "strings"

const (
	// These are the SQLSTATE that Leasehold's fence (its check of tokens) for PostgreSQL raises, and
	// the start of the error of its fence for Redis.
	staleSQLState    = "LH001"
	staleRedisPrefix = `STALETOKEN {"code":"stale_token"`
	// The field of a PostgreSQL error message that has the SQLSTATE.
	sqlStateField = 'C'
	// maxCauses ends the search if the wrapped errors form a cycle. No real chain is this long.
	maxCauses = 64
)

// IsStaleToken reports whether the error, or one that it wraps, is the refusal of a stale token by
// Leasehold's PostgreSQL kit or Redis library. A newer holder has then used the storage.
func IsStaleToken(err error) bool {
	causes := []error{err}
	for i := 0; i < min(len(causes), maxCauses); i++ {
		if isStaleRefusal(causes[i]) {
			return true
		}
		switch wrapper := causes[i].(type) {
		case interface{ Unwrap() error }:
			causes = append(causes, wrapper.Unwrap())
		case interface{ Unwrap() []error }:
			causes = append(causes, wrapper.Unwrap()...)
		}
	}
	return false
}

func isStaleRefusal(err error) bool {
	switch refusal := err.(type) {
	case nil:
		return false
	case interface{ SQLState() string }: // pgx and lib/pq
		return refusal.SQLState() == staleSQLState
	case interface{ Field(byte) string }: // Bun and go-pg
		return refusal.Field(sqlStateField) == staleSQLState
	}
	return strings.HasPrefix(err.Error(), staleRedisPrefix)
}
