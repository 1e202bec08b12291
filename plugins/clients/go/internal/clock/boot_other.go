//go:build !linux

package clock

import "time"

// boot stands in for Linux's clock that runs through a suspend. It always returns zero, so on other
// systems the monotonic clock and the wall clock decide how much time has passed.
func boot() time.Duration { return 0 }
