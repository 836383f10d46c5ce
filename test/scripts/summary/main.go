// Command summary summarizes the tests and steps that test/scripts/test.sh ran.
//
//	go test -json ./... | summary read TESTS   print results as they arrive and save them in the file TESTS
//	summary total TESTS STEPS                  print the totals; exit with 1 if anything failed
package main

import (
	"bufio"
	"cmp"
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

// results holds the outcomes of the tests, including subtests.
type results struct {
	Passed    int
	Failed    []string
	Why       map[string][]string `json:",omitempty"` // the first log lines of each failed test, or a package's race report
	Skipped   []string            // "package.Test: reason"
	OtherTier int                 `json:",omitempty"` // tests that were skipped because of their tier; not in Skipped
	Packages  int
	Cached    int           `json:",omitempty"` // packages whose results came from the test cache
	Times     []packageTime // of the other packages
}

// packageTime is the wall-clock time of one run of a package's tests.
type packageTime struct {
	Package string
	Seconds float64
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

// reader holds the state of readEvents.
type reader struct {
	results
	out     io.Writer
	output  map[string][]string // output of the tests that are still running
	failing map[string]bool     // packages with a failed test
	races   map[string][]string // the first report of the race detector in each package
}

// readEvents reads the output of "go test -json". It prints one line per package and the output of failed tests,
// and saves the results in file.
func readEvents(in io.Reader, out io.Writer, file string) error {
	r := &reader{Why: map[string][]string{}, out: out,
		output: map[string][]string{}, failing: map[string]bool{}, races: map[string][]string{}}
	scanner := bufio.NewScanner(in)
	scanner.Buffer(nil, 16<<20)
	for scanner.Scan() {
		var e event
		if json.Unmarshal(scanner.Bytes(), &e) != nil {
			fmt.Fprintln(out, scanner.Text()) // plain output from the go command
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
		r.recordRace(e)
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

// maxRaceLines limits how much of a race report is kept.
const maxRaceLines = 80

// recordRace keeps the first race report of a package. A race that is detected between two tests fails the package
// but no test, and its report appears in the output of a test that passes.
func (r *reader) recordRace(e event) {
	report := r.races[e.Package]
	line := strings.TrimSuffix(e.Output, "\n")
	switch {
	case len(report) == 0 && line != "WARNING: DATA RACE":
	case len(report) == maxRaceLines || len(report) > 0 && strings.HasPrefix(report[len(report)-1], "======"):
	default:
		r.races[e.Package] = append(report, line)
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

// cachedRE matches the line with which go test reports a cached result.
var cachedRE = regexp.MustCompile(`^ok\s+\S+\s+\(cached\)`)

func (r *reader) packageEnd(e event, name string) {
	r.Packages++
	if slices.ContainsFunc(r.output[name], cachedRE.MatchString) {
		r.Cached++
		return
	}
	r.Times = append(r.Times, packageTime{e.Package, e.Elapsed})
	switch {
	case e.Action == "fail":
		// A package can fail without a failed test if it does not build, times out, crashes or has a data race. Its
		// output or the race report shows the cause.
		if !r.failing[e.Package] {
			r.Failed = append(r.Failed, name)
			if report := r.races[e.Package]; report != nil {
				r.Why[name] = report
			}
		}
		fmt.Fprint(r.out, strings.Join(r.output[name], ""))
		for test, lines := range r.output { // tests that were still running when the process died
			if strings.HasPrefix(test, e.Package+".") {
				fmt.Fprint(r.out, strings.Join(lines, ""))
			}
		}
		fmt.Fprintf(r.out, "FAILED  %s (%.1fs)\n", e.Package, e.Elapsed)
	case e.Action == "pass":
		fmt.Fprintf(r.out, "ok      %s (%.1fs)\n", e.Package, e.Elapsed)
	}
}

// logLineRE matches the first line of a test's log message, such as "file_test.go:12: text".
var logLineRE = regexp.MustCompile(`^\s+[\w.]+\.go:\d+: `)

// firstLogLines returns the first line of each of a failed test's first ten log messages, omitting any log dumps
// that follow. printTotals repeats these lines at the end, where they are easy to find.
func firstLogLines(output []string) []string {
	var out []string
	for _, line := range output {
		if logLineRE.MatchString(line) && len(out) < 10 {
			out = append(out, fmt.Sprintf("%.400s", strings.TrimSpace(line)))
		}
	}
	return out
}

// skipReason returns the last message that a skipped test logged.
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

// printTotals prints what ran, what was skipped and the totals, counting each step as a test. It reports whether
// anything failed.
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
	ran = append(ran, fmt.Sprintf("%d tests in %d packages (%d packages cached)", r.Passed+len(r.Failed), r.Packages, r.Cached))
	if fuzzed > 0 {
		ran = append(ran, fmt.Sprintf("fuzz of %d targets", fuzzed))
	}
	fmt.Fprintln(out, "ran:", strings.Join(ran, ", "))
	printSlowest(out, r.Times)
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

// maxSlowest is the number of packages that printSlowest lists.
const maxSlowest = 6

// printSlowest prints the packages that took longest. It sorts times.
func printSlowest(out io.Writer, times []packageTime) {
	slices.SortStableFunc(times, func(a, b packageTime) int { return cmp.Compare(b.Seconds, a.Seconds) })
	for _, t := range times[:min(len(times), maxSlowest)] {
		fmt.Fprintf(out, "slowest: %4.0f s %s\n", t.Seconds, t.Package)
	}
}
