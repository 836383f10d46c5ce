//go:build amd64 || arm64

package sandbox

import (
	"fmt"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Byte offsets in the kernel's struct seccomp_data (linux/seccomp.h).
const (
	offsetSyscall = 0
	offsetArch    = 4
	offsetArgs    = 16 // 8 bytes per argument; amd64 and arm64 are both little-endian
)

// filter is a seccomp BPF program that lists the allowed system calls. Between rules, the accumulator holds the
// system call number. Since Linux 5.11 the kernel caches which calls are allowed unconditionally, so their order
// does not affect performance.
type filter []unix.SockFilter

func bpfLoad(offset uint32) unix.SockFilter {
	return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: offset}
}

func bpfReturn(action uint32) unix.SockFilter {
	return unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: action}
}

// bpfJumpEq returns an instruction that skips skipTrue instructions if the accumulator equals k, and skipFalse
// otherwise.
func bpfJumpEq(k uint32, skipTrue, skipFalse uint8) unix.SockFilter {
	return unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: k, Jt: skipTrue, Jf: skipFalse}
}

// newFilter returns a filter that allows the given system calls. A call through another architecture's ABI, which
// has different numbers, kills the process.
func newFilter(allowed []uint32) filter {
	f := filter{bpfLoad(offsetArch), bpfJumpEq(auditArch, 1, 0), bpfReturn(unix.SECCOMP_RET_KILL_PROCESS), bpfLoad(offsetSyscall)}
	for _, sysno := range allowed {
		f = append(f, bpfJumpEq(sysno, 0, 1), bpfReturn(unix.SECCOMP_RET_ALLOW))
	}
	// clone3 passes its flags in memory, which a filter cannot inspect. ENOSYS makes C libraries fall back to
	// clone.
	return append(f, bpfJumpEq(unix.SYS_CLONE3, 0, 1), bpfReturn(unix.SECCOMP_RET_ERRNO|uint32(unix.ENOSYS)))
}

// allowMasked allows a system call if its first argument, ANDed with mask, equals bits.
func (f *filter) allowMasked(sysno, mask, bits uint32) {
	and := unix.SockFilter{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: mask}
	*f = append(*f, bpfJumpEq(sysno, 0, 5), bpfLoad(offsetArgs), and, bpfJumpEq(bits, 0, 1), bpfReturn(unix.SECCOMP_RET_ALLOW), bpfLoad(offsetSyscall))
}

// allowOneOf allows a system call if its argument number arg, counted from 0, is one of values.
func (f *filter) allowOneOf(sysno, arg uint32, values ...uint32) {
	for _, v := range values {
		*f = append(*f, bpfJumpEq(sysno, 0, 4), bpfLoad(offsetArgs+8*arg), bpfJumpEq(v, 0, 1), bpfReturn(unix.SECCOMP_RET_ALLOW), bpfLoad(offsetSyscall))
	}
}

// install applies the filter to all threads. System calls that it does not allow fail with denyErrno.
func (f filter) install(denyErrno syscall.Errno) error {
	f = append(f, bpfReturn(unix.SECCOMP_RET_ERRNO|uint32(denyErrno)))
	program := unix.SockFprog{Len: uint16(len(f)), Filter: &f[0]}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	thread, _, e := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program)))
	switch {
	case e == 0 && thread != 0:
		return fmt.Errorf("thread %d has a different seccomp filter", thread)
	case e == 0:
		return nil
	}
	// A policy that forbids seccomp(2), such as @system-service in systemd 252, may allow the older prctl
	// interface, which must be called on each thread.
	_, _, prctlErr := syscall.AllThreadsSyscall6(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0, 0)
	if prctlErr == 0 {
		_, _, prctlErr = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)))
	}
	if prctlErr != 0 {
		return fmt.Errorf("the kernel lacks seccomp, or the service's system call filter blocks it (%w)", e)
	}
	return nil
}
