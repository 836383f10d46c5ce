package stress

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// With a low file descriptor limit, the node accepts only as many connections as it can serve, and keeps enough
// descriptors for its own files.
func TestWithFewFileDescriptorsItTakesFewConnections(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newServer(t, harness.Settings{"smtpd.body_buffer_size": "64KiB", "node.raft.snapshot_bytes": "8MiB", "node.store.memtable_size": "4MiB"})
	s.Wrap = []string{"sh", "-c", `ulimit -n 256; exec "$@"`, "sh"}
	s.Start()
	if got := s.Log().String(); !strings.Contains(got, "the open file limit is too low") {
		t.Errorf("no warning:\n%s", got)
	}
	ledger := harness.NewLedger()
	customers := newCustomers(t, s, ledger, 4)
	for _, c := range customers {
		startCustomer(t, c)
	}
	var paused sync.Mutex // while it is held, the senders stay connected and send nothing
	pause := func(r *rand.Rand) int {
		paused.Lock()
		defer paused.Unlock()
		return r.IntN(60)
	}
	load := &harness.Load{Ledger: ledger, Addrs: []string{s.SMTP()}, NewRand: harness.Rand, Accounts: len(customers), Size: harness.RandomMessageSize, Pause: pause}
	load.Start(6)
	waitForMoreAcks(t, ledger, 100, "with few connections")
	var conns []net.Conn
	for range 300 {
		if c, err := net.Dial("tcp", s.SMTP()); err == nil {
			conns = append(conns, c)
		}
	}
	harness.Until(t, "one connection more is refused", func() bool { // a slot is freed whenever a sender disconnects
		c, got := harness.DialSMTP(s.SMTP(), harness.Timeout)
		if c != nil {
			conns = append(conns, c)
		}
		return strings.HasPrefix(got, "421 4.7.0") || got == "" // "" if closed without a greeting
	})
	paused.Lock()
	err := harness.Poll(s.checkIdle)
	paused.Unlock()
	if err != nil {
		t.Errorf("the server is in a busy loop while all connections are in use: %v", err)
	}
	waitForMoreAcks(t, ledger, 20, "on existing connections")
	for _, c := range conns {
		c.Close()
	}
	waitForMoreAcks(t, ledger, 100, "when the others have gone")
	load.Stop()
	s.drain()
	s.Stop()
	audit(t, ledger, s)
}

// The server survives temporarily losing all file descriptors under load, as a leak elsewhere in the system could
// cause.
func TestWithoutAnyFileDescriptorItWaits(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newServer(t, harness.Settings{"node.raft.snapshot_bytes": "8MiB", "node.store.memtable_size": "2MiB", "node.low_space.check_interval": "100ms"})
	s.Expected = append(s.Expected, "too many open files", "low disk space")
	s.Start()
	ledger, r := harness.NewLedger(), harness.Rand(6)
	customers := newCustomers(t, s, ledger, 4)
	for _, c := range customers {
		startCustomer(t, c)
	}
	load := &harness.Load{Ledger: ledger, Addrs: []string{s.SMTP()}, NewRand: harness.Rand, Accounts: len(customers), Size: harness.RandomMessageSize, Pause: func(r *rand.Rand) int { return r.IntN(60) }, MaxMessagesPerConn: 20}
	load.Start(6)
	for range tier.Pick(2, 2, 4) {
		waitForMoreAcks(t, ledger, 100, "with descriptors")
		before := s.limitFiles(t, 5)
		cpu := s.cpuTime()
		wait := 500 + time.Duration(r.IntN(3000))
		time.Sleep(wait * time.Millisecond)
		t.Logf("without descriptors for %s: %s of the processor's time, %v", wait*time.Millisecond, s.cpuTime()-cpu, ledger.Replies())
		s.limitFiles(t, before)
	}
	waitForMoreAcks(t, ledger, 100, "with descriptors")
	if !s.Alive() {
		t.Fatal("the server has ended")
	}
	load.Stop()
	s.drain()
	s.Stop()
	audit(t, ledger, s)
}

// limitFiles sets the running server's open file limit and returns the previous one.
func (s *server) limitFiles(t testing.TB, n uint64) uint64 {
	t.Helper()
	var before unix.Rlimit
	if err := unix.Prlimit(s.Process().PID(), unix.RLIMIT_NOFILE, nil, &before); err != nil {
		t.Fatal(err)
	}
	if err := unix.Prlimit(s.Process().PID(), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: n, Max: before.Max}, nil); err != nil {
		t.Fatal(err)
	}
	return before.Cur
}

// checkIdle returns an error if the server's CPU time grows during a short pause.
func (s *server) checkIdle() error {
	before := s.cpuTime()
	time.Sleep(200 * time.Millisecond)
	if used := s.cpuTime() - before; used > 0 {
		return fmt.Errorf("it has used another %s of CPU time", used)
	}
	return nil
}

// cpuTime returns the CPU time that the server has used.
func (s *server) cpuTime() time.Duration {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", s.Process().PID()))
	_, rest, _ := strings.Cut(string(b), ") ")
	f := strings.Fields(rest)
	if len(f) < 13 {
		return 0
	}
	var user, sys int64
	fmt.Sscan(f[11], &user)
	fmt.Sscan(f[12], &sys)
	return time.Duration(user+sys) * time.Second / 100
}
