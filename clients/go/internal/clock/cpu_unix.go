//go:build unix

package clock

import (
	"syscall"
	"time"
)

// CPU is the CPU time of this process, or 0 if it is unknown.
func CPU() time.Duration {
	var usage syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &usage) != nil {
		return 0
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
