//go:build !linux

package main

import (
	"os/exec"
	"syscall"
)

// killOnParentExit cannot be had here: after a kill of the bench some children may stay.
func killOnParentExit(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{} }
