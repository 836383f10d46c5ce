package harness

import (
	"os/exec"
	"syscall"
)

// killOnParentExit makes a child end with this process, even if that is killed.
func killOnParentExit(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// growReceiveBuffer makes the buffer of a socket larger for what arrives.
func growReceiveBuffer(fd uintptr) {
	syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 1<<20)
}
