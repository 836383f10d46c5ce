package host

import (
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// executablePath returns a path to the running executable, even if an upgrade has replaced its file.
func executablePath() (string, error) { return "/proc/self/exe", nil }

// setInheritedCloseOnExec keeps child processes from inheriting the descriptors that this process was started with,
// other than stdin, stdout and stderr. Descriptors that Go opens are already close-on-exec.
func setInheritedCloseOnExec() {
	entries, _ := os.ReadDir("/proc/self/fd")
	for _, f := range entries {
		if fd, err := strconv.Atoi(f.Name()); err == nil && fd > 2 {
			unix.CloseOnExec(fd)
		}
	}
}

// withoutPrivileges runs start on a thread without ambient capabilities, so that the child inherits none. The
// service has a capability for binding port 25, and the child cannot always drop it, because systemd may forbid the
// necessary system call.
func withoutPrivileges(start func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)
		done <- start()
	}()
	return <-done
}
