package host

import (
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// executablePath is this program as it runs, also where an upgrade has put another one in its place.
func executablePath() (string, error) { return "/proc/self/exe", nil }

// setInheritedCloseOnExec sees to it that no child gets what this process was started with beside stdin,
// stdout and stderr. What Go opens is never passed on.
func setInheritedCloseOnExec() {
	entries, _ := os.ReadDir("/proc/self/fd")
	for _, f := range entries {
		if fd, err := strconv.Atoi(f.Name()); err == nil && fd > 2 {
			unix.CloseOnExec(fd)
		}
	}
}

// withoutPrivileges runs start on a thread that hands no capabilities on. A service has one for
// port 25, and a child could not always give it up: systemd may forbid the call for that.
func withoutPrivileges(start func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)
		done <- start()
	}()
	return <-done
}
