package servercmd

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"bsmtpd/filter/attachment/worker"
	"bsmtpd/host"
	"bsmtpd/host/sandbox"
)

// IsAttachmentWorker reports whether a server started this process as an attachment inspection worker.
func IsAttachmentWorker(args []string) bool { return len(args) == 2 && args[1] == host.WorkerFlag }

// RunAttachmentWorker inspects attachments until the server closes standard input or exits, and returns the exit
// code. It ignores SIGTERM, SIGINT and SIGHUP, because a service manager signals all processes of a service, even
// while messages are still being inspected.
func RunAttachmentWorker() (code int) {
	signal.Ignore(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	parentPID := os.Getppid()
	failures := sandbox.ConfineWorker(worker.HardMemoryLimit)
	err := worker.Serve(worker.Process{In: os.Stdin, Out: os.Stdout, SandboxFailures: failures, CPUTime: host.CPUTime, ParentExited: func() bool { return os.Getppid() != parentPID }})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}
