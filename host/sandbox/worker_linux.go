package sandbox

import (
	"bytes"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// setWorkerAttrs sets the process name and makes the process the preferred victim of the OOM killer. Both steps are
// best effort.
func setWorkerAttrs() {
	os.WriteFile("/proc/self/comm", []byte("bsmtpd-files"), 0)
	os.WriteFile("/proc/self/oom_score_adj", []byte("900"), 0)
}

// limitMemory limits writable memory to its current size plus extra bytes. RLIMIT_AS is unsuitable, because Go
// reserves much more address space than it uses.
func limitMemory(extra int64) error {
	b, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return err
	}
	f := bytes.Fields(b) // proc_pid_statm(5): the sixth field is data plus stack, in pages
	if len(f) < 6 {
		return fmt.Errorf("cannot parse /proc/self/statm: %q", b)
	}
	pages, err := strconv.ParseInt(string(f[5]), 10, 64)
	if err != nil {
		return err
	}
	limit := uint64(pages*int64(os.Getpagesize()) + extra)
	return unix.Setrlimit(unix.RLIMIT_DATA, &unix.Rlimit{Cur: limit, Max: limit})
}
