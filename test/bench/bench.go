package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"bsmtpd/test/harness"
)

// bench holds the options and results of one benchmark run.
type bench struct {
	out               io.Writer
	quick             bool
	rounds            int // measurements per server and scenario (-rounds)
	skipPeers         bool
	profiling         bool
	customers         int // number of accounts in the large scenarios (-customers)
	keepDir           bool
	binary            string // path of the bsmtpd binary
	resultsDir        string
	dir               string // working directory
	machine           machineInfo
	scenarioName      string // name of the running scenario
	postfixSkipReason string // why Postfix is skipped; empty if it is measured
	eximSkipReason    string
	dirSeq            int // number of directories created by newDir
	measurements      []measurement
	startedAt         time.Time

	deepServer *populatedServer // the stopped server of the deep scenario; nil if that has not run

	storeBytes       int64      // mail in the store-* scenarios (-store)
	store            *mailStore // nil until a scenario needs it
	smallStoreMemory peakMemory // result of store-small; zero if it has not run

	minio              string // path of the MinIO binary
	objectBytes        int64  // mail in objects-large (-objects)
	smallObjectsMemory int64  // result of objects-small; zero if it has not run
}

const (
	smtpSource = "/usr/sbin/smtp-source"
	smtpSink   = "/usr/sbin/smtp-sink"
)

// skipError is returned by a scenario that cannot run on this machine.
type skipError string

func (s skipError) Error() string { return string(s) }

// open creates the working directory in parent, checks which peers are available, and builds bsmtpd unless a
// binary was given.
func (b *bench) open(ctx context.Context, parent string) error {
	b.startedAt = time.Now()
	if err := raiseFileLimit(); err != nil {
		return err
	}
	var err error
	if b.dir, err = os.MkdirTemp(parent, "bsmtpd-bench-"); err != nil {
		return err
	}
	// Postfix's processes run as the postfix user, which needs access to the directory.
	if err := os.Chmod(b.dir, 0o755); err != nil {
		return err
	}
	if b.postfixSkipReason = b.checkPeer(postfixCommand, postfixMaster, "/usr/sbin/postqueue"); b.postfixSkipReason != "" {
		b.logf("skipping Postfix: %s", b.postfixSkipReason)
	}
	if b.eximSkipReason = b.checkPeer(eximProgram); b.eximSkipReason != "" {
		b.logf("skipping Exim: %s", b.eximSkipReason)
	}
	if b.binary == "" {
		if b.binary, err = harness.Build("", filepath.Join(b.dir, "bsmtpd")); err != nil {
			b.close()
			return err
		}
	}
	b.machine = describeMachine(ctx, b.dir, b.binary)
	b.logf("%s", b.machine)
	return nil
}

// raiseFileLimit raises the open file limit of this process and its children to 65536, or as far as the hard limit
// allows.
func raiseFileLimit() error {
	var l syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l); err != nil {
		return err
	}
	l.Cur = max(l.Cur, min(l.Max, 65536))
	return syscall.Setrlimit(syscall.RLIMIT_NOFILE, &l)
}

// checkPeer returns why the server that needs the given files is not measured, or "" if it is.
func (b *bench) checkPeer(files ...string) string {
	switch {
	case b.skipPeers:
		return "-alone"
	case os.Geteuid() != 0:
		return "requires root"
	}
	if err := requireFiles(files...); err != nil {
		return err.Error()
	}
	return ""
}

// requireFiles returns a skipError if any of the files is missing.
func requireFiles(files ...string) error {
	for _, f := range files {
		if _, err := os.Stat(f); err != nil {
			return skipError(f + " not found; test/scripts/peers.sh installs it on Debian")
		}
	}
	return nil
}

// close removes the working directory, unless -keep is set.
func (b *bench) close() {
	if b.store != nil {
		if err := b.store.close(); err != nil {
			b.logf("cannot remove the mail store: %v", err)
		}
	}
	if b.keepDir {
		b.logf("keeping the working directory: %s", b.dir)
		return
	}
	if err := os.RemoveAll(b.dir); err != nil {
		b.logf("cannot remove the working directory: %v", err)
	}
}

func (b *bench) logf(format string, args ...any) {
	fmt.Fprintf(b.out, "%s "+format+"\n", append([]any{time.Now().Format("15:04:05")}, args...)...)
}

// runScenarios runs the selected scenarios in order. A failure is recorded and does not stop the remaining ones.
func (b *bench) runScenarios(ctx context.Context, selected []scenario) {
	for _, s := range selected {
		if ctx.Err() != nil {
			return
		}
		b.scenarioName = s.name
		b.logf("%s: %s", s.name, s.description)
		scenarioCtx, cancel := context.WithTimeout(ctx, s.timeout)
		n := len(b.measurements)
		err := s.run(scenarioCtx, b)
		if errors.Is(scenarioCtx.Err(), context.DeadlineExceeded) {
			err = fmt.Errorf("timed out after %s: %w", s.timeout, err)
		}
		cancel()
		for i := range b.measurements[n:] {
			b.measurements[n+i].Scenario = s.name
			b.logf("    %s", b.measurements[n+i])
		}
		var skip skipError
		switch {
		case errors.As(err, &skip):
			b.logf("    skipped: %v", err)
			b.measurements = append(b.measurements, measurement{Scenario: s.name, Name: s.description, Skipped: err.Error()})
		case err != nil:
			b.logf("    failed: %v", err)
			b.measurements = append(b.measurements, measurement{Scenario: s.name, Name: s.description, Failed: err.Error()})
		}
	}
}

// newDir creates a new subdirectory of the working directory and returns its path.
func (b *bench) newDir(name string) (string, error) {
	b.dirSeq++
	dir := filepath.Join(b.dir, fmt.Sprintf("%s-%d", name, b.dirSeq))
	return dir, os.Mkdir(dir, 0o755)
}

// fullOrQuick returns quick in a smoke test (-quick), and full otherwise.
func fullOrQuick[T any](b *bench, full, quick T) T {
	if b.quick {
		return quick
	}
	return full
}

// runRounds calls fn for each server in each round, always starting with an empty queue. The servers
// alternate, so that changing background load on the machine affects all alike.
func (b *bench) runRounds(ctx context.Context, s serverConfig, fn func(ctx context.Context, srv server, round int) error) error {
	return b.runRoundsWith(ctx, s, b.servers, fn)
}

// runRoundsWith is like runRounds, but calls servers to create the servers of each round.
func (b *bench) runRoundsWith(ctx context.Context, s serverConfig, servers func() []server, fn func(ctx context.Context, srv server, round int) error) error {
	for round := range b.rounds {
		for _, srv := range servers() {
			if err := b.withServer(ctx, srv, s, func() error { return fn(ctx, srv, round) }); err != nil {
				return fmt.Errorf("%s: %w", srv.name(), err)
			}
		}
	}
	return nil
}

// withServer starts srv, calls fn and stops srv.
func (b *bench) withServer(ctx context.Context, srv server, s serverConfig, fn func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	syscall.Sync() // keep earlier pending writes out of this server's measurement
	defer srv.stop()
	if err := srv.start(ctx, s); err != nil {
		return err
	}
	return fn()
}

// servers returns the servers to compare, in the order in which they run.
func (b *bench) servers() []server { return b.withPostfix(newBsmtpd(b)) }

// acceptServers is like servers, for scenarios without delivery. It adds Exim.
func (b *bench) acceptServers() []server {
	if b.eximSkipReason == "" {
		return append([]server{newExim(b)}, b.servers()...)
	}
	return b.servers()
}

// clusterServers is like servers, with a bsmtpd cluster instead of a single node.
func (b *bench) clusterServers() []server { return b.withPostfix(newLocalCluster(b)) }

func (b *bench) withPostfix(srv server) []server {
	if b.postfixSkipReason == "" {
		return []server{newPostfix(b), srv}
	}
	return []server{srv}
}

// median returns the median of values, or 0 if there are none.
func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(values))
	return (s[(len(s)-1)/2] + s[len(s)/2]) / 2
}

// waitUntil calls check at the given interval until it returns true without an error, or ctx is done. what
// describes the expected state in the error message.
func waitUntil(ctx context.Context, interval time.Duration, what string, check func() (bool, error)) error {
	var lastErr error
	for {
		ok, err := check()
		if ok && err == nil {
			return nil
		}
		if err != nil {
			lastErr = err
		}
		select {
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("waiting until %s: %w", what, ctx.Err()), lastErr)
		case <-time.After(interval):
		}
	}
}
