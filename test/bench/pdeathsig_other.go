//go:build !linux

package main

import (
	"os/exec"
	"syscall"
)

// killOnParentExit is supported only on Linux. Elsewhere, child processes may survive if the benchmark is killed.
func killOnParentExit(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{} }
