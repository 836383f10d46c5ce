package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

// sampleRun is the output of "go test -json" for a passed, a failed and a skipped test, and for two packages that
// fail without a failed test.
const sampleRun = `{"Action":"start","Package":"m/a"}
{"Action":"run","Package":"m/a","Test":"TestGood"}
{"Action":"output","Package":"m/a","Test":"TestGood","Output":"quiet\n"}
{"Action":"pass","Package":"m/a","Test":"TestGood","Elapsed":0.1}
{"Action":"output","Package":"m/a","Test":"TestBad","Output":"    a_test.go:5: it is wrong\n"}
{"Action":"output","Package":"m/a","Test":"TestBad","Output":"        and a long log\n"}
{"Action":"fail","Package":"m/a","Test":"TestBad"}
{"Action":"output","Package":"m/a","Test":"TestSkip","Output":"    a_test.go:7: no exim here\n"}
{"Action":"output","Package":"m/a","Test":"TestSkip","Output":"--- SKIP: TestSkip (0.00s)\n"}
{"Action":"skip","Package":"m/a","Test":"TestSkip"}
{"Action":"fail","Package":"m/a","Elapsed":1.5}
{"ImportPath":"m/b [m/b.test]","Action":"build-output","Output":"b.go:1: undefined: x\n"}
{"Action":"fail","Package":"m/b","Elapsed":0,"FailedBuild":"m/b [m/b.test]"}
{"Action":"output","Package":"m/c","Test":"TestHangs","Output":"panic: test timed out\n"}
{"Action":"fail","Package":"m/c","Elapsed":600}
go: downloading something
`

func TestReadPrintsOnlyFailures(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tests")
	var out bytes.Buffer
	if err := readEvents(strings.NewReader(sampleRun), &out, file); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"it is wrong", "undefined: x", "test timed out", "FAILED  m/a (1.5s)", "go: downloading"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("does not say %q:\n%s", want, &out)
		}
	}
	if strings.Contains(out.String(), "quiet") {
		t.Errorf("shows what a good test wrote:\n%s", &out)
	}
	text, _ := os.ReadFile(file)
	want := `{"Passed":1,"Failed":["m/a.TestBad","m/b","m/c"],"Why":{"m/a.TestBad":["a_test.go:5: it is wrong"]},"Skipped":["m/a.TestSkip: no exim here"],"Packages":3,` +
		`"Times":[{"Package":"m/a","Seconds":1.5},{"Package":"m/b","Seconds":0},{"Package":"m/c","Seconds":600}]}`
	if string(text) != want {
		t.Errorf("got  %s\nwant %s", text, want)
	}
}

func TestTotalCountsStepsLikeTests(t *testing.T) {
	dir := t.TempDir()
	tests, steps := filepath.Join(dir, "tests"), filepath.Join(dir, "steps")
	write := func(name, text string) {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(tests, `{"Passed":40,"Skipped":["m/a.TestSkip: no exim here"],"Packages":3}`)
	write(steps, "ok gofmt\nok fuzz ./a FuzzA\nout swaks: not here\n")
	var out bytes.Buffer
	failed, err := printTotals(&out, tests, steps)
	want := `ran: gofmt, 40 tests in 3 packages (0 packages cached), fuzz of 1 targets
left out: m/a.TestSkip: no exim here
left out: swaks: not here
42 passed, 0 failed, 1 skipped
`
	if err != nil || failed || out.String() != want {
		t.Errorf("failed %v, %v, got:\n%s", failed, err, &out)
	}

	write(tests, `{"Passed":40,"Failed":["m/a.TestBad"],"Why":{"m/a.TestBad":["a_test.go:5: it is wrong"]}}`)
	out.Reset()
	if failed, _ := printTotals(&out, tests, steps); !failed || !strings.Contains(out.String(), "FAILED: m/a.TestBad\n    a_test.go:5: it is wrong\n") {
		t.Errorf("failed %v, got:\n%s", failed, &out)
	}

	write(tests, `{"Passed":40,"Skipped":["m/a.TestSkip: no exim here"]}`)
	write(steps, "failed vet\n")
	out.Reset()
	if failed, _ := printTotals(&out, tests, steps); !failed || !strings.HasSuffix(out.String(), "FAILED: vet\n40 passed, 1 failed, 1 skipped\n") {
		t.Errorf("failed %v, got:\n%s", failed, &out)
	}
	out.Reset()
	if failed, _ := printTotals(&out, filepath.Join(dir, "none"), steps); !failed {
		t.Errorf("missing results were treated as success:\n%s", &out)
	}
}

func TestATestOfALaterTierIsNotReportedAsSkipped(t *testing.T) {
	const events = `{"Action":"output","Package":"m/a","Test":"TestSoak","Output":"    a_test.go:7: ` + tier.SkipPrefix + `set it\n"}
{"Action":"skip","Package":"m/a","Test":"TestSoak"}
{"Action":"pass","Package":"m/a","Test":"TestGood"}
`
	file := filepath.Join(t.TempDir(), "tests")
	var out bytes.Buffer
	if err := readEvents(strings.NewReader(events), &out, file); err != nil {
		t.Fatal(err)
	}
	failed, err := printTotals(&out, file, os.DevNull)
	if want := "not in this tier: 1 tests\nleft out: nothing\n1 passed, 0 failed, 0 skipped\n"; failed || err != nil || !strings.HasSuffix(out.String(), want) {
		t.Errorf("failed %v, %v, got:\n%s", failed, err, &out)
	}
}

func TestSlowestPackagesExcludeCachedOnes(t *testing.T) {
	const events = `{"Action":"pass","Package":"m/quick","Elapsed":2}
{"Action":"output","Package":"m/old","Output":"ok  \tm/old\t(cached)\n"}
{"Action":"pass","Package":"m/old","Elapsed":5}
{"Action":"pass","Package":"m/slow","Elapsed":4000}
`
	file := filepath.Join(t.TempDir(), "tests")
	var out bytes.Buffer
	if err := readEvents(strings.NewReader(events), &out, file); err != nil {
		t.Fatal(err)
	}
	failed, err := printTotals(&out, file, os.DevNull)
	const want = "3 packages (1 packages cached)\nslowest: 4000 s m/slow\nslowest:    2 s m/quick\nleft out"
	if failed || err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("failed %v, %v, got:\n%s", failed, err, &out)
	}
}

func TestARaceBetweenTwoTestsIsReported(t *testing.T) {
	const events = `{"Action":"output","Package":"m/a","Test":"TestGood","Output":"before\n"}
{"Action":"output","Package":"m/a","Test":"TestGood","Output":"WARNING: DATA RACE\n"}
{"Action":"pass","Package":"m/a","Test":"TestGood"}
{"Action":"output","Package":"m/b","Test":"TestOther","Output":"another package\n"}
{"Action":"output","Package":"m/a","Test":"TestNext","Output":"  m/a.logLate()\n"}
{"Action":"output","Package":"m/a","Test":"TestNext","Output":"==================\n"}
{"Action":"output","Package":"m/a","Test":"TestNext","Output":"after\n"}
{"Action":"pass","Package":"m/a","Test":"TestNext"}
{"Action":"fail","Package":"m/a"}
`
	file := filepath.Join(t.TempDir(), "tests")
	var out bytes.Buffer
	if err := readEvents(strings.NewReader(events), &out, file); err != nil {
		t.Fatal(err)
	}
	failed, err := printTotals(&out, file, os.DevNull)
	const want = `FAILED: m/a
    WARNING: DATA RACE
      m/a.logLate()
    ==================
2 passed, 1 failed, 0 skipped
`
	if !failed || err != nil || !strings.HasSuffix(out.String(), want) {
		t.Errorf("failed %v, %v, got:\n%s", failed, err, &out)
	}
}
