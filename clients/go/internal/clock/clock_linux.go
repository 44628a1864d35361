package clock

import (
	"syscall"
	"time"
	"unsafe"
)

const clockBoottime = 7

// Some sandboxes lack the clock.
var _, hasBoottime = boottime()

// Now is the time since an unknown start.
func Now() time.Duration {
	if !hasBoottime {
		return monotonic()
	}
	now, ok := boottime()
	if !ok {
		panic("baton: CLOCK_BOOTTIME has become unavailable, so leases cannot be measured")
	}
	return now
}

func boottime() (time.Duration, bool) {
	var t syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&t)), 0)
	return time.Duration(t.Nano()), errno == 0
}
