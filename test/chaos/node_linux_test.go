package chaos

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
)

// diskSize is the size of each node's file system. It must be at least three times the size of the queued mail.
const diskSize = 640 << 20

// node is a harness.Server with its own network namespace and disk.
type node struct {
	*harness.Server
	id   int // starts at 1
	ns   *netns.Namespace
	disk string // mount point of the node's file system
}

func newNode(t testing.TB, n int, ns *netns.Namespace, extra harness.Settings) *node {
	t.Helper()
	name := fmt.Sprintf("n%d", n)
	s := &node{id: n, ns: ns, disk: filepath.Join(harness.Scratch(), name)}
	if err := netns.MountDisk(s.disk, diskSize); err != nil {
		t.Fatal(err)
	}
	s.Server = harness.NewServer(t, harness.Isolated().With(harness.Settings{
		"node.name": name, "node.data_dir": filepath.Join(s.disk, "data"), "node.hostname": name + ".provider.example", "node.log.level": "info",
		"node.low_space.check_interval": "200ms", "node.raft.snapshot_bytes": "16MiB", "node.raft.apply_timeout": nil, "node.store.memtable_size": "4MiB",
		"smtpd.listen": []string{s.addr(2525)}, "smtpd.max_per_address": 1000, "api.address": s.addr(8025), "api.token_file": filepath.Join(harness.Scratch(), "tokens"),
		"login.radius.listen": s.addr(18130), "login.radius.clients": []map[string]string{{"network": "10.77.0.0/16", "secret": radiusSecret}},
		"delivery.connect_timeout": "2s", "delivery.command_timeout": "20s", "delivery.stop_timeout": "10s",
		"spool.retry_interval": "2s", "spool.login_window": "0s", "quota.default": "1TiB",
	}).With(extra))
	s.Spawn, s.ExpectFaults = ns.Start, true
	return s
}

// addr returns the node's address with the given port, as host:port.
func (s *node) addr(port int) string { return fmt.Sprintf("%s:%d", s.ns.Addr, port) }

// stop is like Stop, but may be called from any goroutine: it reports an unclean exit with Errorf instead of
// Fatalf.
func (s *node) stop() {
	if err := s.Process().Stop(harness.Timeout); err != nil {
		s.T.Errorf("%s: %v", s.Name(), err)
	}
}

// acceptsMail reports whether the node's MX listener accepts a MAIL command.
func (s *node) acceptsMail() bool {
	c, _ := harness.DialSMTP(s.addr(2525), 2*time.Second)
	if c == nil {
		return false
	}
	defer c.Close()
	c.Send("MAIL FROM:<>\r\n")
	return strings.HasPrefix(c.ReadReply(), "250")
}

// verify checks the whole data directory of the stopped node with "bsmtpd spool verify". It returns the applied
// Raft index and the hash of the state.
func (s *node) verify() (applied uint64, hash string) {
	s.T.Helper()
	out := s.Try("spool", "verify", "--config", s.Config, "-o", "json")
	var r struct {
		Applied uint64
		Hash    string
		Checks  []struct {
			Name, Found string
			Sound       bool
			Faults      []string
		}
	}
	if err := json.Unmarshal([]byte(out.Stdout), &r); err != nil {
		s.T.Errorf("%s: verify returned %+v: %v", s.Name(), out, err)
		return 0, ""
	}
	for _, c := range r.Checks {
		if !c.Sound {
			s.T.Errorf("%s: %s: %s %.500v", s.Name(), c.Name, c.Found, c.Faults)
		}
	}
	return r.Applied, r.Hash
}
