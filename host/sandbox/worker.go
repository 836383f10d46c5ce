package sandbox

import (
	"os"

	"golang.org/x/sys/unix"
)

// nobodyID is the UID and GID of the unprivileged user nobody.
const nobodyID = 65534

// ConfineWorker restricts this process to reading and writing descriptors that are already open. It can no longer
// open files or sockets, run programs, use privileges, or allocate more than maxMemory additional bytes. failures
// describes the restrictions that could not be applied on this system.
func ConfineWorker(maxMemory int64) (failures []string) {
	try := func(step string, err error) {
		if err != nil {
			failures = append(failures, step+": "+err.Error())
		}
	}
	setWorkerAttrs()
	try("memory limit", limitMemory(maxMemory))
	if os.Geteuid() == 0 {
		try("unprivileged user", (&User{uid: nobodyID, gid: nobodyID}).setIDs())
	}
	try("landlock", denyAllPaths())
	for _, r := range []int{unix.RLIMIT_FSIZE, unix.RLIMIT_CORE, unix.RLIMIT_NOFILE} {
		try("file limits", unix.Setrlimit(r, &unix.Rlimit{}))
	}
	try("system call filter", installWorkerFilter())
	return failures
}
