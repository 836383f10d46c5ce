package main

import (
	"os/exec"
	"syscall"
)

// killOnParentExit makes a child end with this process, even if that is killed.
func killOnParentExit(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
