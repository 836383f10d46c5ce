package scripts

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

// sampleTests logs each run of a test. The markers for the script are in comments, so that it needs no other package.
const sampleTests = `package sample

import (
	"fmt"
	"os"
	"runtime"
	"testing"
)

func logRun(t *testing.T) {
	f, _ := os.OpenFile("ran", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	defer f.Close()
	fmt.Fprintf(f, "%s/%d ", t.Name(), runtime.GOMAXPROCS(0))
}

func TestCount(t *testing.T) { logRun(t) }

func TestMemory(t *testing.T) {
	logRun(t) // measure.Allocations
	if runtime.GOMAXPROCS(0) == 2 {
		t.Error("over budget")
	}
}

func TestMemoryless(t *testing.T) {
	logRun(t)
}

func helper() {
	// measure.Allocations
}

func TestDuration(t *testing.T) {
	logRun(t) // time.Since()
}
`

func TestEachMeasuringTestRunsAloneAndRepeatedly(t *testing.T) {
	tier.Integration(t)
	dir := t.TempDir()
	script, err := os.ReadFile("measurements.sh")
	for _, err := range []error{
		err,
		os.MkdirAll(dir+"/test/scripts", 0o700),
		os.WriteFile(dir+"/test/scripts/measurements.sh", script, 0o700),
		os.WriteFile(dir+"/go.mod", []byte("module sample\n"), 0o600),
		os.WriteFile(dir+"/sample_test.go", []byte(sampleTests), 0o600),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("bash", dir+"/test/scripts/measurements.sh")
	cmd.Env = append(os.Environ(), "RUNS=5")
	output, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(output), "over budget") || !strings.HasSuffix(string(output), "1 passed, 1 failed\n") {
		t.Errorf("error %v, and output:\n%s", err, output)
	}
	const want = "TestMemory/1 TestMemory/2 TestDuration/1 TestDuration/2 TestDuration/8 TestDuration/32 TestDuration/1 "
	if ran, err := os.ReadFile(filepath.Join(dir, "ran")); string(ran) != want {
		t.Errorf("ran %q, want %q: %v", ran, want, err)
	}
}
