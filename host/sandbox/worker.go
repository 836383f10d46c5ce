package sandbox

import (
	"os"

	"golang.org/x/sys/unix"
)

// nobodyID is a user and a group without any rights.
const nobodyID = 65534

// ConfineWorker takes from this process what nobody needs who only reads and writes what is open: files,
// sockets, other programs, rights, and more memory than so many bytes beside what it has. refused
// is what this system does not let it give up.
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
