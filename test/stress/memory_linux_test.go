package stress

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// newMemoryCgroup creates a cgroup with a memory limit and returns the path of its cgroup.procs file. It skips the
// test if that is not possible.
func newMemoryCgroup(t testing.TB, bytes int64) (procs string) {
	t.Helper()
	name := fmt.Sprintf("bsmtpd-ordeal-%d", os.Getpid())
	ownCgroup := func(controller string) string {
		b, _ := os.ReadFile("/proc/self/cgroup")
		for line := range strings.Lines(string(b)) {
			if f := strings.SplitN(strings.TrimSpace(line), ":", 3); len(f) == 3 && f[1] == controller {
				return f[2]
			}
		}
		return "/"
	}
	for _, v := range []struct{ dir, limit string }{
		{"/sys/fs/cgroup/memory" + ownCgroup("memory"), "memory.limit_in_bytes"},
		{"/sys/fs/cgroup" + ownCgroup(""), "memory.max"},
	} {
		dir := filepath.Join(v.dir, name)
		if os.Mkdir(dir, 0o755) != nil {
			continue
		}
		t.Cleanup(func() {
			for range 50 { // a cgroup becomes empty shortly after its processes exit
				if os.Remove(dir) == nil {
					return
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
		if os.WriteFile(filepath.Join(dir, v.limit), fmt.Append(nil, bytes), 0o644) == nil {
			return filepath.Join(dir, "cgroup.procs")
		}
	}
	t.Skip("no control group with a limit of memory can be made here")
	return ""
}

// Many large messages arrive at once while mail is queued, and the server has less memory than its settings would
// use.
func TestLowMemoryDefersMailAndRecovers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const large = 5 << 20
	queued, senders := tier.Pick(300, 300, 1000), tier.Pick(60, 60, 100) // together, the senders' messages exceed the memory limit
	procs := newMemoryCgroup(t, 256<<20)
	s := newServer(t, harness.Settings{"smtpd.max_body_memory": "24MiB", "node.store.cache_size": "16MiB",
		"node.store.memtable_size": "8MiB", "node.raft.snapshot_bytes": "64MiB", "node.log.level": "warn",
		"smtpd.idle_timeout": "1h", "smtpd.data_grace": "1h"}) // so many senders are slow on a busy machine
	s.Wrap = []string{"sh", "-c", `echo $$ >"$0"; exec "$@"`, procs}
	s.Env = []string{"GOMEMLIMIT=96MiB"}
	s.Expected = append(s.Expected, "cannot store message")
	s.Start()
	ledger := harness.NewLedger()
	customers := newCustomers(t, s, ledger, 4)
	load := &harness.Load{Ledger: ledger, Addrs: []string{s.SMTP()}, NewRand: harness.Rand, Accounts: len(customers), Size: func(r *rand.Rand) int { return 1 << 10 }}
	load.Start(6)
	harness.Until(t, "much mail is queued", func() bool { return ledger.Acked() >= queued })
	load.Stop()
	current, peak, _ := s.Process().Memory()
	t.Logf("%d queued; memory %d MiB, at most %d", ledger.Acked(), current>>20, peak>>20)

	// Send all messages concurrently and slowly, so that all are in progress at the same time.
	var wg sync.WaitGroup
	for i := range senders {
		r := harness.Rand(uint64(2000 + i))
		wg.Go(func() {
			m := &harness.Message{N: load.NextNumber(), To: []string{fmt.Sprintf("info@c%d.example", i%4)}}
			m.Body = ledger.Compose(r, m.N, large, m.To)
			conn, _ := harness.DialSMTP(s.SMTP(), harness.Timeout)
			if conn == nil {
				ledger.RecordReply(m.N, "")
				return
			}
			defer conn.Close()
			sendSlowly(conn, ledger, m)
		})
	}
	wg.Wait()
	current, peak, _ = s.Process().Memory()
	t.Logf("after %d times %d MiB: memory %d MiB, at most %d, %v", senders, large>>20, current>>20, peak>>20, ledger.Replies())
	if !s.Alive() {
		t.Fatalf("the server has ended:\n%s", s.Log().Tail(30))
	}
	for code, n := range ledger.Replies() {
		if n > 0 && code != "250 2.0.0" && code != "452 4.3.1" && code != "451 4.3.0" && code != "451 4.3.2" {
			t.Errorf("%d messages were answered %q", n, code)
		}
	}
	for _, c := range customers {
		startCustomer(t, c)
	}
	load.Start(3)
	waitForMoreAcks(t, ledger, 100, "when the crowd has gone")
	load.Stop()
	s.drain()
	current, peak, _ = s.Process().Memory()
	t.Logf("drained: memory %d MiB, at most %d", current>>20, peak>>20)
	s.Stop()
	audit(t, ledger, s)
}

// sendSlowly sends one message with a pause after each write, and records the reply in the ledger.
func sendSlowly(c *harness.SMTPClient, ledger *harness.Ledger, m *harness.Message) {
	for _, line := range []string{"MAIL FROM:<anna@pietersen.example>\r\n", "RCPT TO:<" + m.To[0] + ">\r\n", "DATA\r\n"} {
		c.Send(line)
		if got := c.ReadReply(); !strings.HasPrefix(got, "2") && !strings.HasPrefix(got, "354") {
			ledger.RecordReply(m.N, got)
			return
		}
	}
	wire := harness.DotStuff(m.Body)
	m.Body = nil // free the memory, since these messages are large
	for len(wire) > 0 {
		n := min(len(wire), 200<<10)
		c.SendBytes(wire[:n])
		wire = wire[n:]
		time.Sleep(20 * time.Millisecond)
	}
	c.Send(".\r\n")
	ledger.RecordReply(m.N, c.ReadReply())
}
