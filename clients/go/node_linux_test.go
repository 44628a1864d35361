package baton

import "syscall"

func init() {
	nodeAttributes.Pdeathsig = syscall.SIGKILL
}
