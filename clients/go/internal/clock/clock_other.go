//go:build !linux

package clock

import "time"

// Now is the time since an unknown start.
func Now() time.Duration { return monotonic() }
