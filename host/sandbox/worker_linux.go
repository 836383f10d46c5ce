package sandbox

import (
	"bytes"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// setWorkerAttrs gives the process a name of its own, and makes it the first to go when the machine is
// out of memory. Without either all works as well.
func setWorkerAttrs() {
	os.WriteFile("/proc/self/comm", []byte("bsmtpd-files"), 0)
	os.WriteFile("/proc/self/oom_score_adj", []byte("900"), 0)
}

// limitMemory bounds what may be written to. Go reserves much more than it uses, so a limit for
// addresses (RLIMIT_AS) would be no bound for memory.
func limitMemory(extra int64) error {
	b, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return err
	}
	f := bytes.Fields(b) // proc_pid_statm(5): the sixth is data and stack, in pages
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
