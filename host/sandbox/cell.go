package sandbox

import (
	"os"

	"golang.org/x/sys/unix"
)

// nobody is a user and a group without any rights.
const nobody = 65534

// Cell takes from this process what nobody needs who only reads and writes what is open: files,
// sockets, other programs, rights, and more memory than so many bytes beside what it has. refused
// is what this system does not let it give up.
func Cell(memory int64) (refused []string) {
	try := func(what string, err error) {
		if err != nil {
			refused = append(refused, what+": "+err.Error())
		}
	}
	introduce()
	try("memory limit", limitMemory(memory))
	if os.Geteuid() == 0 {
		try("unprivileged user", (&User{uid: nobody, gid: nobody}).change())
	}
	try("landlock", seeNothing())
	for _, r := range []int{unix.RLIMIT_FSIZE, unix.RLIMIT_CORE, unix.RLIMIT_NOFILE} {
		try("file limits", unix.Setrlimit(r, &unix.Rlimit{}))
	}
	try("system call filter", filterCell())
	return refused
}
