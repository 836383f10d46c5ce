// Command summary counts what test/scripts/test.sh ran.
//
//	go test -json ./... | summary read TESTS   show results as they come, keep them in TESTS
//	summary total TESTS STEPS                  print the last lines; exit 1 if anything failed
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/test/tier"
)

func main() {
	var err error
	switch {
	case len(os.Args) == 3 && os.Args[1] == "read":
		err = readEvents(os.Stdin, os.Stdout, os.Args[2])
	case len(os.Args) == 4 && os.Args[1] == "total":
		var failed bool
		if failed, err = printTotals(os.Stdout, os.Args[2], os.Args[3]); failed {
			os.Exit(1)
		}
	default:
		err = fmt.Errorf("usage: summary read TESTS | summary total TESTS STEPS")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// results is what became of the tests. Subtests count too.
type results struct {
	Passed    int
	Failed    []string
	Why       map[string][]string `json:",omitempty"` // what a failed test said first
	Skipped   []string            // "package.Test: reason"
	OtherTier int                 `json:",omitempty"` // tests that were skipped because of their tier; not in Skipped
	Packages  int
	Seconds   float64 // sum over the packages
}

// event is a line of go test -json; see go doc test2json and go help buildjson.
type event struct {
	Action      string
	Package     string
	ImportPath  string
	Test        string
	Output      string
	Elapsed     float64
	FailedBuild string
}

// reader is the state of read.
type reader struct {
	results
	out     io.Writer
	output  map[string][]string // of tests that have not ended
	failing map[string]bool     // packages with a failed test
}

// readEvents follows go test: one line for each package, the output of what fails.
func readEvents(in io.Reader, out io.Writer, file string) error {
	r := &reader{results: results{Why: map[string][]string{}}, out: out, output: map[string][]string{}, failing: map[string]bool{}}
	scanner := bufio.NewScanner(in)
	scanner.Buffer(nil, 16<<20)
	for scanner.Scan() {
		var e event
		if json.Unmarshal(scanner.Bytes(), &e) != nil {
			fmt.Fprintln(out, scanner.Text()) // not from a test: go's own words
			continue
		}
		r.handleEvent(e)
	}
	if err := scanner.Err(); err != nil {
		return fmt.Errorf("read the output of go test: %w", err)
	}
	text, err := json.Marshal(r.results)
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o644)
}

func (r *reader) handleEvent(e event) {
	name := strings.TrimSuffix(e.Package+"."+e.Test, ".")
	switch e.Action {
	case "output":
		r.output[name] = append(r.output[name], e.Output)
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.packageEnd(e, name)
		} else {
			r.testEnd(e, name)
		}
		delete(r.output, name)
	}
}

func (r *reader) testEnd(e event, name string) {
	switch e.Action {
	case "pass":
		r.Passed++
	case "skip":
		if reason := skipReason(r.output[name]); strings.HasPrefix(reason, tier.SkipPrefix) {
			r.OtherTier++
		} else {
			r.Skipped = append(r.Skipped, name+": "+reason)
		}
	case "fail":
		r.Failed = append(r.Failed, name)
		r.failing[e.Package] = true
		r.Why[name] = firstLogLines(r.output[name])
		fmt.Fprint(r.out, strings.Join(r.output[name], ""))
	}
}

func (r *reader) packageEnd(e event, name string) {
	r.Packages++
	r.Seconds += e.Elapsed
	switch {
	case e.Action == "fail":
		// A package can fail with no test to blame: it does not build, it ran
		// out of time, or it crashed. The output says which.
		if !r.failing[e.Package] {
			r.Failed = append(r.Failed, name)
		}
		fmt.Fprint(r.out, strings.Join(r.output[name], ""))
		for test, lines := range r.output { // tests that were running when it died
			if strings.HasPrefix(test, e.Package+".") {
				fmt.Fprint(r.out, strings.Join(lines, ""))
			}
		}
		fmt.Fprintf(r.out, "FAILED  %s (%.1fs)\n", e.Package, e.Elapsed)
	case e.Action == "pass":
		fmt.Fprintf(r.out, "ok      %s (%.1fs)\n", e.Package, e.Elapsed)
	}
}

// logLineRE is the first line of what a test itself said: "    file_test.go:12: text".
var logLineRE = regexp.MustCompile(`^\s+[\w.]+\.go:\d+: `)

// firstLogLines is the first that a failed test said, without the logs that may follow: it stands
// again below everything, where it is found.
func firstLogLines(output []string) []string {
	var out []string
	for _, line := range output {
		if logLineRE.MatchString(line) && len(out) < 10 {
			out = append(out, fmt.Sprintf("%.400s", strings.TrimSpace(line)))
		}
	}
	return out
}

// skipReason is what a skipped test said last.
func skipReason(output []string) string {
	for _, line := range slices.Backward(output) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "---") || strings.HasPrefix(line, "===") {
			continue
		}
		if _, text, ok := strings.Cut(line, ".go:"); ok { // "file_test.go:12: text"
			if _, text, ok = strings.Cut(text, ": "); ok {
				return text
			}
		}
		return line
	}
	return "no reason given"
}

// printTotals prints what ran, what was left out, and the count. A step counts like a
// test. It reports whether anything failed.
func printTotals(out io.Writer, testsFile, stepsFile string) (bool, error) {
	var r results
	text, err := os.ReadFile(testsFile)
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		r.Failed = append(r.Failed, "go test: no results: "+err.Error())
	}
	steps, err := os.ReadFile(stepsFile)
	if err != nil {
		return true, err
	}
	passed, skipped := r.Passed, len(r.Skipped)
	failed, omitted := r.Failed, r.Skipped
	var ran []string
	fuzzed := 0
	for line := range strings.Lines(string(steps)) {
		kind, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch {
		case kind == "out":
			omitted = append(omitted, name)
		case kind == "failed":
			failed = append(failed, name)
		case strings.HasPrefix(name, "fuzz "):
			fuzzed++
		default:
			ran = append(ran, name)
		}
	}
	passed += fuzzed + len(ran)
	ran = append(ran, fmt.Sprintf("%d tests in %d packages (%.0f s of testing)", r.Passed+len(r.Failed), r.Packages, r.Seconds))
	if fuzzed > 0 {
		ran = append(ran, fmt.Sprintf("fuzz of %d targets", fuzzed))
	}
	fmt.Fprintln(out, "ran:", strings.Join(ran, ", "))
	if r.OtherTier > 0 {
		fmt.Fprintf(out, "not in this tier: %d tests\n", r.OtherTier)
	}
	for _, name := range omitted {
		fmt.Fprintln(out, "left out:", name)
	}
	if len(omitted) == 0 {
		fmt.Fprintln(out, "left out: nothing")
	}
	for _, name := range failed {
		fmt.Fprintln(out, "FAILED:", name)
		for _, line := range r.Why[name] {
			fmt.Fprintln(out, "   ", line)
		}
	}
	fmt.Fprintf(out, "%d passed, %d failed, %d skipped\n", passed, len(failed), skipped)
	return len(failed) > 0, nil
}
