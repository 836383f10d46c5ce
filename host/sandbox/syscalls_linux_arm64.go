package sandbox

import "golang.org/x/sys/unix"

const auditArch = unix.AUDIT_ARCH_AARCH64

// arm64 has none of the legacy system calls.

func legacyRuntimeSyscalls() []uint32 { return nil }
func legacyNodeSyscalls() []uint32    { return nil }
