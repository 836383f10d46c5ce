//go:build !linux

package harness

import "os/exec"

// killOnParentExit cannot be had here: after a kill of the tests some children may stay.
func killOnParentExit(*exec.Cmd) {}

func growReceiveBuffer(uintptr) {}
