// Package tier assigns tests to the three test tiers.
//
// A test belongs to the unit tier unless its first statement is Integration(t) or Long(t).
// The environment variable BSMTPD_TEST_TIER selects the highest tier that runs: "unit" (the
// default), "integration" or "long".
package tier

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"testing"
)

// Variable is the environment variable that selects the tier.
const Variable = "BSMTPD_TEST_TIER"

// SkipPrefix starts the message of a test that is skipped because of its tier.
const SkipPrefix = "not in this tier: "

// Integration skips the test in the unit tier. It is for tests that need more than Go (root,
// installed programs, a browser, the Git history) or that take more than a few seconds.
func Integration(t testing.TB) {
	t.Helper()
	if Pick(true, false, false) {
		t.Skip(SkipPrefix + "set " + Variable + "=integration to run this test")
	}
}

// Long skips the test below the long tier. It is for tests that are too slow for CI.
func Long(t testing.TB) {
	t.Helper()
	if Pick(true, true, false) {
		t.Skip(SkipPrefix + "set " + Variable + "=long to run this test")
	}
}

// LongUnderRace is Long in a build with the race detector, and does nothing in other builds. It is
// for tests that the detector slows down too much for CI, which still runs them without it.
func LongUnderRace(t testing.TB) {
	t.Helper()
	if Race {
		Long(t)
	}
}

// NoRace skips the test in every build with the race detector. It is for expensive tests in which
// the detector has nothing new to find: they have one goroutine, or shorter tests run the same code.
func NoRace(t testing.TB) {
	t.Helper()
	if Race {
		t.Skip(SkipPrefix + "this test runs only without the race detector")
	}
}

// NoCache keeps "make test" from reusing the result of the calling test's package. It is for tests that run the built
// program or the go command, whose inputs Go's test cache cannot see. The cache compares the environment variables
// that a test has read, and test/scripts/test.sh changes this one for each run.
func NoCache() { _, _ = os.LookupEnv("BSMTPD_TEST_RUN") }

// scaleVariable is the environment variable that multiplies the number of seeds in the long tier.
const scaleVariable = "BSMTPD_TEST_SCALE"

// Seeds is Pick for a number of random runs. In the long tier, "make test-long SCALE=N" multiplies it by N.
func Seeds[T int | uint64](unit, integration, long T) T {
	text := cmp.Or(os.Getenv(scaleVariable), "1")
	scale, err := strconv.Atoi(text)
	if err != nil || scale < 1 {
		panic(fmt.Sprintf("%s=%q is not a positive integer", scaleVariable, text))
	}
	return Pick(unit, integration, long*T(scale))
}

// Pick returns the value for the selected tier. A test uses it to scale its work, such as the
// number of messages or the duration of a run. It panics if the tier's name is unknown.
func Pick[T any](unit, integration, long T) T {
	switch name := os.Getenv(Variable); name {
	case "", "unit":
		return unit
	case "integration":
		return integration
	case "long":
		return long
	default:
		panic(fmt.Sprintf("%s=%q is not a tier; use unit, integration or long", Variable, name))
	}
}
