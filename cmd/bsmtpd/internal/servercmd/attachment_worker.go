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

// IsAttachmentWorker reports whether a server has started this process to look into files.
func IsAttachmentWorker(args []string) bool { return len(args) == 2 && args[1] == host.WorkerFlag }

// RunAttachmentWorker does it until the server closes the input or ends. A service manager sends its
// signals to all processes of a service, also while messages are looked at: they do not count here.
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
