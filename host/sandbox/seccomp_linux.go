//go:build amd64 || arm64

package sandbox

import (
	"fmt"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Where the kernel's struct seccomp_data has things (linux/seccomp.h), in bytes.
const (
	offsetSyscall = 0
	offsetArch    = 4
	offsetArgs    = 16 // 8 bytes each; both machines have the lower half first
)

// filter is a program for the kernel that says which calls may be made. Between its parts the
// number of the call is loaded. The kernel remembers which are allowed whatever their arguments
// (Linux 5.11), so their order costs nothing.
type filter []unix.SockFilter

func bpfLoad(offset uint32) unix.SockFilter {
	return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: offset}
}

func bpfReturn(action uint32) unix.SockFilter {
	return unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: action}
}

// bpfJumpEq skips so many steps if what is loaded is k, and so many if not.
func bpfJumpEq(k uint32, skipTrue, skipFalse uint8) unix.SockFilter {
	return unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: k, Jt: skipTrue, Jf: skipFalse}
}

// newFilter allows calls. One in the manner of another machine, which has other numbers, ends the process.
func newFilter(allowed []uint32) filter {
	f := filter{bpfLoad(offsetArch), bpfJumpEq(auditArch, 1, 0), bpfReturn(unix.SECCOMP_RET_KILL_PROCESS), bpfLoad(offsetSyscall)}
	for _, sysno := range allowed {
		f = append(f, bpfJumpEq(sysno, 0, 1), bpfReturn(unix.SECCOMP_RET_ALLOW))
	}
	// Its flags are in memory, where a filter cannot look; C libraries then take clone.
	return append(f, bpfJumpEq(unix.SYS_CLONE3, 0, 1), bpfReturn(unix.SECCOMP_RET_ERRNO|uint32(unix.ENOSYS)))
}

// allowMasked allows a call whose first argument has, of the bits of mask, just these.
func (f *filter) allowMasked(sysno, mask, bits uint32) {
	and := unix.SockFilter{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: mask}
	*f = append(*f, bpfJumpEq(sysno, 0, 5), bpfLoad(offsetArgs), and, bpfJumpEq(bits, 0, 1), bpfReturn(unix.SECCOMP_RET_ALLOW), bpfLoad(offsetSyscall))
}

// allowOneOf allows a call whose argument, counted from 0, has one of the values.
func (f *filter) allowOneOf(sysno, arg uint32, values ...uint32) {
	for _, v := range values {
		*f = append(*f, bpfJumpEq(sysno, 0, 4), bpfLoad(offsetArgs+8*arg), bpfJumpEq(v, 0, 1), bpfReturn(unix.SECCOMP_RET_ALLOW), bpfLoad(offsetSyscall))
	}
}

// install puts the filter on all threads. What it does not allow fails with refusal.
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
	// A policy that forbids this call, as @system-service of systemd 252 does, may allow the old one,
	// which is for one thread.
	_, _, prctlErr := syscall.AllThreadsSyscall6(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0, 0)
	if prctlErr == 0 {
		_, _, prctlErr = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)))
	}
	if prctlErr != 0 {
		return fmt.Errorf("the kernel lacks seccomp, or the service's system call filter blocks it (%w)", e)
	}
	return nil
}
