// Package memory reports how much memory this process may use. Importing it also limits glibc to one malloc arena.
package memory

import (
	"math"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"bsmtpd/mail"
)

// Limit returns the lowest of the machine's memory, the cgroup's limit and GOMEMLIMIT, or 0 if none is known. It must
// be called before the process enters the sandbox.
func Limit() mail.Size {
	limit := uint64(debug.SetMemoryLimit(-1)) // only reads the limit
	for _, read := range []memlimit.Provider{memlimit.FromSystem, memlimit.FromCgroup} {
		if bytes, err := read(); err == nil {
			limit = min(limit, bytes)
		}
	}
	if limit == math.MaxInt64 {
		return 0
	}
	return mail.Size(limit)
}
