package harness

import (
	"os/exec"
	"syscall"
)

// killOnParentExit makes the kernel kill cmd when this process exits, even if this process is killed.
func killOnParentExit(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}

// growReceiveBuffer requests a 1 MiB receive buffer for a socket.
func growReceiveBuffer(fd uintptr) {
	syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 1<<20)
}
