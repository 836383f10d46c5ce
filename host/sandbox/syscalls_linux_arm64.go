package sandbox

import "golang.org/x/sys/unix"

const machine = unix.AUDIT_ARCH_AARCH64

// This machine has none of the old calls.

func oldRuntimeCalls() []uint32 { return nil }
func oldNodeCalls() []uint32    { return nil }
