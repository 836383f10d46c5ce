package harness

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"

	"bsmtpd/test/tier"
)

// The state of the test run, set by Main.
var (
	scratch string
	seed    uint64
	verbose bool
)

// scratchPrefix starts the name of a scratch directory. The process ID follows it.
const scratchPrefix = "bsmtpd-run-"

// Main is the body of TestMain; run is m.Run or a function that calls it. Main adds the flags -seed and -servers,
// parses the command line, creates the scratch directory, calls run, removes the directory and exits.
func Main(run func() int) {
	flag.Uint64Var(&seed, "seed", tier.Pick[uint64](1, 1, 0), "seed of the random choices; 0 picks a new one")
	flag.BoolVar(&verbose, "servers", false, "show the server logs of tests that pass, too")
	flag.Parse()
	if seed == 0 {
		seed = rand.Uint64N(1_000_000) + 1
	}
	removeStaleScratch()
	var err error
	if scratch, err = os.MkdirTemp("", fmt.Sprintf("%s%d-", scratchPrefix, os.Getpid())); err == nil {
		err = os.Chmod(scratch, 0o755) // Postfix and Exim do not run as root
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := run()
	os.RemoveAll(scratch)
	os.Exit(code)
}

// removeStaleScratch removes the scratch directories of test runs that were killed.
func removeStaleScratch() {
	dirs, _ := filepath.Glob(filepath.Join(os.TempDir(), scratchPrefix+"*"))
	for _, dir := range dirs {
		var pid int
		if _, err := fmt.Sscanf(filepath.Base(dir), scratchPrefix+"%d-", &pid); err == nil && syscall.Kill(pid, 0) == syscall.ESRCH {
			os.RemoveAll(dir)
		}
	}
}

// Scratch returns a directory that all tests of the package share.
func Scratch() string {
	if scratch == "" {
		panic("harness: the package's TestMain must call harness.Main")
	}
	return scratch
}

// Seed returns the seed of the run. It is fixed below the long tier, unless -seed sets it.
func Seed() uint64 { return seed }

// Rand returns a random number generator for the seed of the run. Each stream number gives a different sequence.
func Rand(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, stream)) }

// RandomBytes returns n random bytes for the seed of the run.
func RandomBytes(stream uint64, n int) []byte {
	r, b := Rand(stream), make([]byte, n)
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

// Verbose reports whether -servers asks for the logs of tests that pass.
func Verbose() bool { return verbose }
