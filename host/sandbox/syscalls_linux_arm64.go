package sandbox

import "golang.org/x/sys/unix"

const auditArch = unix.AUDIT_ARCH_AARCH64

// This machine has none of the old calls.

func legacyRuntimeSyscalls() []uint32 { return nil }
func legacyNodeSyscalls() []uint32    { return nil }
