package stress

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// TestWithFewFileDescriptorsItTakesFewConnections begins with a low limit: the node
// takes no more connections than it can serve, and its own files are not among
// those that go short.
func TestWithFewFileDescriptorsItTakesFewConnections(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newServer(t, harness.Settings{"smtpd.spill_at": "64KiB", "node.raft.snapshot_bytes": "8MiB", "node.store.memtable_size": "4MiB"})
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
	load := &harness.Load{Ledger: ledger, Addrs: []string{s.SMTP()}, NewRand: harness.Rand, Accounts: len(customers), Size: harness.RandomMessageSize, Pause: func(r *rand.Rand) int { return r.IntN(60) }}
	load.Start(6)
	waitForMoreAcks(t, ledger, 100, "with few connections")
	var conns []net.Conn
	for range 300 {
		if c, err := net.Dial("tcp", s.SMTP()); err == nil {
			conns = append(conns, c)
		}
	}
	harness.Until(t, "one connection more is refused", func() bool { // each time a sender leaves there is a place
		c, got := harness.DialSMTP(s.SMTP(), harness.Timeout)
		if c != nil {
			conns = append(conns, c)
		}
		return strings.HasPrefix(got, "421 4.7.0") || got == "" // or closed without a word
	})
	cpu, start := s.cpuTime(), time.Now()
	time.Sleep(time.Second)
	if used, elapsed := s.cpuTime()-cpu, time.Since(start); used > elapsed*8/10 {
		t.Errorf("with all connections taken it spends %s of %s", used, elapsed)
	}
	waitForMoreAcks(t, ledger, 20, "by those who are connected")
	for _, c := range conns {
		c.Close()
	}
	waitForMoreAcks(t, ledger, 100, "when the others have gone")
	load.Stop()
	s.drain()
	s.Stop()
	audit(t, ledger, s)
}

// TestWithoutAnyFileDescriptorItWaits takes all descriptors away while the server
// works, as a leak elsewhere in the system would, and gives them back.
func TestWithoutAnyFileDescriptorItWaits(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newServer(t, harness.Settings{"node.raft.snapshot_bytes": "8MiB", "node.store.memtable_size": "2MiB", "node.low_space.check_every": "100ms"})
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

// limitFiles changes the limit of the process that runs and gives the one before.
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

// cpuTime is the processor time that the server has used.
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
