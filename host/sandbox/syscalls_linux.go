//go:build amd64 || arm64

package sandbox

import (
	"slices"

	"golang.org/x/sys/unix"
)

// runtimeSyscalls returns the system calls that the Go runtime needs in a program that only uses descriptors that
// are already open. It includes the calls with which a C library (cgo) starts threads. clone has a separate rule.
func runtimeSyscalls() []uint32 {
	return append(legacyRuntimeSyscalls(),
		unix.SYS_READ, unix.SYS_WRITE, unix.SYS_CLOSE,
		unix.SYS_MMAP, unix.SYS_MUNMAP, unix.SYS_MPROTECT, unix.SYS_MADVISE, unix.SYS_MREMAP, unix.SYS_MINCORE, unix.SYS_BRK,
		unix.SYS_FUTEX, unix.SYS_SCHED_YIELD, unix.SYS_SCHED_GETAFFINITY, unix.SYS_NANOSLEEP, unix.SYS_CLOCK_NANOSLEEP, unix.SYS_RESTART_SYSCALL,
		unix.SYS_CLOCK_GETTIME, unix.SYS_GETTIMEOFDAY, unix.SYS_GETRUSAGE, unix.SYS_GETRANDOM,
		unix.SYS_GETPID, unix.SYS_GETPPID, unix.SYS_GETTID, unix.SYS_TGKILL,
		unix.SYS_RT_SIGACTION, unix.SYS_RT_SIGPROCMASK, unix.SYS_RT_SIGRETURN, unix.SYS_SIGALTSTACK,
		unix.SYS_EPOLL_PWAIT, unix.SYS_EPOLL_CTL,
		unix.SYS_SET_ROBUST_LIST, unix.SYS_RSEQ,
		unix.SYS_EXIT, unix.SYS_EXIT_GROUP)
}

// nodeSyscalls returns the system calls that a server needs, including close variants that another version of Go or
// of a library may use instead. clone, socket and ioctl have separate rules.
func nodeSyscalls() []uint32 {
	files := []uint32{
		unix.SYS_OPENAT, unix.SYS_OPENAT2, unix.SYS_FCNTL, unix.SYS_FLOCK, unix.SYS_LSEEK, unix.SYS_DUP, unix.SYS_DUP3, unix.SYS_CLOSE_RANGE,
		unix.SYS_PREAD64, unix.SYS_PWRITE64, unix.SYS_READV, unix.SYS_WRITEV, unix.SYS_PREADV, unix.SYS_PWRITEV, unix.SYS_PREADV2, unix.SYS_PWRITEV2,
		unix.SYS_SENDFILE, unix.SYS_SPLICE, unix.SYS_COPY_FILE_RANGE, unix.SYS_FADVISE64, unix.SYS_READAHEAD,
		unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_SYNC_FILE_RANGE, unix.SYS_MSYNC, unix.SYS_FALLOCATE, unix.SYS_FTRUNCATE,
		unix.SYS_FSTAT, unix.SYS_NEWFSTATAT, unix.SYS_STATX, unix.SYS_STATFS, unix.SYS_FSTATFS, unix.SYS_FACCESSAT, unix.SYS_FACCESSAT2,
		unix.SYS_GETDENTS64, unix.SYS_READLINKAT, unix.SYS_GETCWD, unix.SYS_MKDIRAT, unix.SYS_UNLINKAT, unix.SYS_LINKAT, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2,
		unix.SYS_FCHMOD, unix.SYS_FCHMODAT, unix.SYS_FCHMODAT2, unix.SYS_FCHOWN,
		unix.SYS_INOTIFY_INIT1, unix.SYS_INOTIFY_ADD_WATCH, unix.SYS_INOTIFY_RM_WATCH,
	}
	network := []uint32{
		unix.SYS_BIND, unix.SYS_LISTEN, unix.SYS_ACCEPT4, unix.SYS_CONNECT, unix.SYS_SHUTDOWN,
		unix.SYS_GETSOCKNAME, unix.SYS_GETPEERNAME, unix.SYS_GETSOCKOPT, unix.SYS_SETSOCKOPT,
		unix.SYS_SENDTO, unix.SYS_RECVFROM, unix.SYS_SENDMSG, unix.SYS_RECVMSG, unix.SYS_SENDMMSG, unix.SYS_RECVMMSG,
		unix.SYS_EPOLL_CREATE1, unix.SYS_EPOLL_PWAIT2, unix.SYS_EVENTFD2, unix.SYS_PPOLL, unix.SYS_PSELECT6,
	}
	process := []uint32{
		unix.SYS_GETUID, unix.SYS_GETEUID, unix.SYS_GETGID, unix.SYS_GETEGID, unix.SYS_GETGROUPS, unix.SYS_CAPGET,
		unix.SYS_UNAME, unix.SYS_SYSINFO, unix.SYS_CLOCK_GETRES, unix.SYS_GETRLIMIT, unix.SYS_PRLIMIT64, unix.SYS_PRCTL, unix.SYS_MLOCK, unix.SYS_MUNLOCK,
		unix.SYS_SETITIMER, unix.SYS_TIMER_CREATE, unix.SYS_TIMER_SETTIME, unix.SYS_TIMER_DELETE, // profiling
	}
	// A worker inherits this filter and needs these calls until it has installed its own.
	workers := []uint32{
		unix.SYS_PIPE2, unix.SYS_SETSID, unix.SYS_CHDIR, unix.SYS_EXECVE, unix.SYS_SET_TID_ADDRESS,
		unix.SYS_WAIT4, unix.SYS_WAITID, unix.SYS_KILL, unix.SYS_TKILL, unix.SYS_PIDFD_OPEN, unix.SYS_PIDFD_SEND_SIGNAL,
		unix.SYS_SETGROUPS, unix.SYS_SETGID, unix.SYS_SETUID, unix.SYS_SETRLIMIT,
		unix.SYS_SECCOMP, unix.SYS_LANDLOCK_CREATE_RULESET, unix.SYS_LANDLOCK_ADD_RULE, unix.SYS_LANDLOCK_RESTRICT_SELF,
	}
	return slices.Concat(runtimeSyscalls(), files, network, process, workers, legacyNodeSyscalls())
}

// installWorkerFilter installs the worker's seccomp filter, which allows new threads but not new processes.
func installWorkerFilter() error {
	f := newFilter(runtimeSyscalls())
	f.allowMasked(unix.SYS_CLONE, unix.CLONE_THREAD, unix.CLONE_THREAD)
	return f.install(unix.EPERM)
}

// installNodeFilter installs the server's seccomp filter. Denied calls fail with ENOSYS, so that a library that
// tries a newer system call falls back to the older one.
func installNodeFilter() error {
	const namespaces = unix.CLONE_NEWNS | unix.CLONE_NEWUSER | unix.CLONE_NEWPID | unix.CLONE_NEWNET | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS | unix.CLONE_NEWCGROUP
	f := newFilter(nodeSyscalls())
	f.allowMasked(unix.SYS_CLONE, namespaces, 0)
	f.allowOneOf(unix.SYS_SOCKET, 0, unix.AF_INET, unix.AF_INET6, unix.AF_UNIX, unix.AF_NETLINK) // netlink resolves the zone in fe80::1%eth0
	f.allowOneOf(unix.SYS_IOCTL, 1, unix.SIOCOUTQ, unix.SIOCINQ, unix.TCGETS, unix.TIOCGWINSZ)
	return f.install(unix.ENOSYS)
}
