//go:build !linux

package harness

import "os/exec"

// dieWithUs cannot be had here: after a kill of the tests some children may stay.
func dieWithUs(*exec.Cmd) {}

func makeRoom(uintptr) {}
