package scripts

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

func TestEachMeasuringTestRunsAloneAndRepeatedly(t *testing.T) {
	tier.Integration(t)
	dir := t.TempDir()
	script, err := os.ReadFile("measurements.sh")
	for _, err := range []error{
		err,
		os.CopyFS(dir, os.DirFS("testdata")),
		os.MkdirAll(dir+"/test/scripts", 0o700),
		os.WriteFile(dir+"/test/scripts/measurements.sh", script, 0o700),
		os.WriteFile(dir+"/go.mod", []byte("module sample\n"), 0o600),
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
	if ran, err := os.ReadFile(dir + "/ran"); string(ran) != want {
		t.Errorf("ran %q, want %q: %v", ran, want, err)
	}
}
