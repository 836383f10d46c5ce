package cluster

import (
	"flag"
	"runtime/debug"
	"testing"
)

// TestMain limits the heap, except for benchmarks. The tests open thousands of stores, and would otherwise use
// several GiB with a high GOGC.
func TestMain(m *testing.M) {
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		debug.SetMemoryLimit(1 << 30)
	}
	m.Run()
}
