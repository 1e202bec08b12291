//go:build !linux

package clock

import (
	"errors"
	"io"
	"time"
)

func startWallTimer(time.Time, func()) (io.Closer, error) { return nil, errors.ErrUnsupported }
