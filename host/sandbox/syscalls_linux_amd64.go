package sandbox

import "golang.org/x/sys/unix"

const auditArch = unix.AUDIT_ARCH_X86_64

// legacyRuntimeSyscalls returns the part of runtimeSyscalls that newer architectures lack.
func legacyRuntimeSyscalls() []uint32 { return []uint32{unix.SYS_EPOLL_WAIT, unix.SYS_ARCH_PRCTL} }

// legacyNodeSyscalls returns the part of nodeSyscalls that newer architectures lack. C libraries use these calls.
func legacyNodeSyscalls() []uint32 {
	return []uint32{unix.SYS_OPEN, unix.SYS_STAT, unix.SYS_LSTAT, unix.SYS_ACCESS, unix.SYS_READLINK, unix.SYS_POLL, unix.SYS_SELECT, unix.SYS_DUP2, unix.SYS_TIME}
}
