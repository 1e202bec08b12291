//go:build !linux

package clock

import (
	"errors"
	"io"
	"time"
)

// startWallTimer always fails, because a timer that follows the wall clock through a suspend is
// implemented only for Linux. An [Alarm] then rings after [ShortSleep] at the latest.
func startWallTimer(time.Time, func()) (io.Closer, error) { return nil, errors.ErrUnsupported }
