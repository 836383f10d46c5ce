package memory

import (
	"runtime/debug"
	"testing"
)

func TestLimitIsTheLowestOfMachineAndRuntime(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(1 << 60))
	machine := Limit()
	if machine == 0 || machine >= 1<<60 {
		t.Fatalf("the machine has %s", machine)
	}
	debug.SetMemoryLimit(int64(machine / 2))
	if got := Limit(); got != machine/2 {
		t.Errorf("got %s, want %s", got, machine/2)
	}
}
