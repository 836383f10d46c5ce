//go:build !linux

package harness

import "os/exec"

// killOnParentExit is supported only on Linux. Elsewhere, child processes may survive if the test process is
// killed.
func killOnParentExit(*exec.Cmd) {}

func growReceiveBuffer(uintptr) {}
