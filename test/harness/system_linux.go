package harness

import (
	"os/exec"
	"syscall"
)

// dieWithUs makes a child end with this process, even if that is killed.
func dieWithUs(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// makeRoom makes the buffer of a socket larger for what arrives.
func makeRoom(fd uintptr) {
	syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 1<<20)
}
