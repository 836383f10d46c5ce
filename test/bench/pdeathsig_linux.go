package main

import (
	"os/exec"
	"syscall"
)

// killOnParentExit makes the kernel kill cmd when this process exits, even if this process is killed.
func killOnParentExit(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
