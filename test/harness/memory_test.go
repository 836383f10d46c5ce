package harness

import (
	"fmt"
	"os"
	"testing"
)

func TestWatchMemoryReportsPeakAboveLimit(t *testing.T) {
	needProc(t)
	dd := Need(t, "dd", "coreutils")
	_, own, _ := memoryOf(os.Getpid())
	limit := own + 32<<20
	for buffer, wantErr := range map[int64]bool{1 << 20: false, limit + 16<<20: true} {
		p, err := Start([]string{dd, "if=/dev/zero", "of=/dev/null", "count=1", "iflag=fullblock", fmt.Sprint("bs=", buffer)})
		if err != nil {
			t.Fatal(err)
		}
		p.Wait(Timeout) // the peak must be found even if no poll sees it
		if err := p.watchMemory(limit)(); (err != nil) != wantErr {
			t.Errorf("a buffer of %d MiB with a limit of %d MiB: got %v", buffer>>20, limit>>20, err)
		}
	}
}

func TestRunCappedPassesInput(t *testing.T) {
	r := RunCapped(t, Repeat("abc", 200_000), "tail", "-c", "4")
	if r.Code != 0 || r.Stdout != "bcab" {
		t.Errorf("got %+v, want the output bcab", r)
	}
}
