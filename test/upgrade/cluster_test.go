package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// server is a harness.Server as a cluster node whose addresses stay the same while its build changes.
type server struct {
	*harness.Server
	ip    string
	smtp  string // the address of the MX listener
	build build
}

func newServer(t testing.TB, number int) *server {
	name, ip := fmt.Sprint("n", number), fmt.Sprint("127.0.1.", number)
	smtp := harness.FreeAddr(t, ip)
	s := &server{Server: harness.NewServer(t, harness.Isolated().With(harness.Settings{
		"node.name": name, "node.hostname": name + ".provider.example", "node.cluster.listen": harness.FreeAddr(t, ip),
		"smtpd.listen": []string{smtp}, "smtpd.max_per_address": 1000, "api.address": harness.FreeAddr(t, ip), "login.radius.listen": "",
		"delivery.connect_timeout": "2s", "spool.retry_interval": "1s",
		"filter.lookups.resolver": []string{"127.0.0.1:1"}, // no DNS queries about senders
		"node.raft.apply_timeout": nil,                     // the default, so that a stalled commit becomes a visible 451
	})), ip: ip, smtp: smtp}
	s.Ready, s.ExpectFaults = s.Readyz, true
	s.useBuild(buildCurrent)
	return s
}

// useBuild selects the build for the following starts and commands. The server must not be running.
func (s *server) useBuild(build build) {
	s.T.Helper()
	s.build, s.Program = build, build.binary(s.T)
}

// expectStartFailure starts the server, checks that it exits with an error, and returns its last error message.
func (s *server) expectStartFailure(args ...string) string {
	s.T.Helper()
	if s.TryStart(args...) || s.Wait() == 0 {
		s.T.Fatalf("%s became ready, or exited without an error:\n%s", s.Name(), s.Log())
	}
	return lastErrorLine(s.Log().String())
}

// lastErrorLine returns the last line of output that is the program's error message and not a log line.
func lastErrorLine(output string) (message string) {
	for line := range strings.SplitSeq(output, "\n") {
		if strings.HasPrefix(line, "bsmtpd: ") {
			message = line
		}
	}
	return message
}

// testCluster is the list of a cluster's nodes.
type testCluster []*server

func newTestCluster(t testing.TB, count int, build build) testCluster {
	t.Helper()
	return newTestClusterWith(t, count, build, nil)
}

// newTestClusterWith is like newTestCluster, and calls configure for every node before its first start.
func newTestClusterWith(t testing.TB, count int, build build, configure func(*server)) testCluster {
	t.Helper()
	var tc testCluster
	for i := range count {
		s := newServer(t, i+1)
		s.useBuild(build)
		if configure != nil {
			configure(s)
		}
		tc = append(tc, s)
	}
	tc.create(t)
	return tc
}

// create starts the nodes with empty data directories, and joins them to one cluster.
func (tc testCluster) create(t testing.TB) {
	t.Helper()
	if tc[0].Settings["node.cluster.listen"] != nil {
		tc[0].InitCluster()
	}
	tc[0].Start()
	tc[:1].waitHealthy(t)
	for i, s := range tc[1:] {
		s.Start("--join", tc[0].PeerAddr(), "--token", tc[0].JoinToken())
		tc[:i+2].waitHealthy(t)
	}
}

// startAll starts the stopped nodes together, because none becomes ready without a quorum.
func (tc testCluster) startAll(t testing.TB) {
	t.Helper()
	for _, s := range tc {
		s.Launch()
	}
	for _, s := range tc {
		s.Start()
	}
	tc.waitHealthy(t)
}

// waitHealthy waits until every node reports that all members are voters, caught up and ready.
func (tc testCluster) waitHealthy(t testing.TB) {
	t.Helper()
	for _, s := range tc {
		harness.Retry(t, "all are well, as "+s.Name()+" sees it", func() error {
			c, err := s.API.Cluster(t.Context())
			if err != nil {
				return err
			}
			if len(c.Members) != len(tc) || c.Leader == "" {
				return fmt.Errorf("%+v", c)
			}
			for _, m := range c.Members {
				if !m.Ready || m.Lag > 100 || m.Role != wire.RoleVoter && m.Role != wire.RoleLeader {
					return fmt.Errorf("%+v", m)
				}
			}
			return nil
		})
	}
}

// leader waits until a running node is the leader, and returns it.
func (tc testCluster) leader(t testing.TB) *server {
	t.Helper()
	var l *server
	harness.Retry(t, "one leads", func() error {
		c, err := tc.anyRunning().API.Cluster(t.Context())
		if err != nil {
			return err
		}
		for _, s := range tc {
			if s.Name() == c.Leader && s.Alive() {
				l = s
				return nil
			}
		}
		return fmt.Errorf("%q leads", c.Leader)
	})
	return l
}

func (tc testCluster) anyRunning() *server {
	for _, s := range tc {
		if s.Alive() {
			return s
		}
	}
	return tc[0]
}

// upgrade restarts a node with another build and waits until the cluster is healthy.
func (tc testCluster) upgrade(t *testing.T, s *server, build build) {
	t.Helper()
	s.Stop()
	s.useBuild(build)
	s.Start()
	tc.waitHealthy(t)
}

func (tc testCluster) transferLeadership(t *testing.T, to *server) {
	t.Helper()
	harness.Retry(t, to.Name()+" leads", func() error {
		_, err := to.API.Transfer(t.Context(), to.Name())
		return err
	})
	tc.waitHealthy(t)
}

// rollOut restarts the nodes one at a time with the given build, the leader last.
func (tc testCluster) rollOut(t *testing.T, build build, whileStopped func(*server)) {
	t.Helper()
	last := tc.leader(t)
	order := append(slices.DeleteFunc(slices.Clone(tc), func(s *server) bool { return s == last }), last)
	usesObjects := last.Settings["objects.bucket"] != nil
	for i, s := range order {
		if s == last && i > 0 && usesObjects {
			// A compaction renews the ownership marker, as the leader does by itself during a slower upgrade. The next
			// leader would otherwise wait 70 seconds to prove that it is not a clone.
			s.CLI("objects", "compact")
		}
		s.Stop()
		s.useBuild(build)
		whileStopped(s)
		s.Start()
		tc.waitHealthy(t)
	}
}

// waitProtocol waits until every node reports that the cluster uses a protocol version.
func (tc testCluster) waitProtocol(t *testing.T, version int) {
	t.Helper()
	for _, s := range tc {
		harness.Retry(t, fmt.Sprint(s.Name(), " uses protocol version ", version), func() error {
			c, err := s.Cluster()
			if err == nil && c.Speaks != version {
				err = fmt.Errorf("it uses %d", c.Speaks)
			}
			return err
		})
	}
}

// addCustomer adds the account jansen, which all tests use.
func (tc testCluster) addCustomer(t testing.TB, route string) {
	t.Helper()
	tc[0].AddAccount(wire.Account{Login: "jansen", Route: route, Quota: 1 << 40})
	for _, s := range tc { // a read waits until that node has applied the change
		if _, err := s.API.Domain(t.Context(), "jansen.example"); err != nil {
			t.Fatal(err)
		}
	}
}

// suspend suspends delivery to jansen.
func (tc testCluster) suspend(t *testing.T) {
	t.Helper()
	must(t, tc[0].API.Suspend(t.Context(), wire.Suspension{Scope: "account/jansen", Reason: "later"}))
}

// waitApplied waits until every node has applied the log entries that the first node has applied.
func (tc testCluster) waitApplied(t testing.TB) {
	t.Helper()
	var index uint64
	harness.Retry(t, "all nodes have applied the log", func() error {
		c, err := tc[0].Cluster()
		if err != nil {
			return err
		}
		for _, m := range c.Members {
			if index == 0 && m.Node == c.Node {
				index = m.Applied
			}
		}
		if slices.ContainsFunc(c.Members, func(m wire.ClusterMember) bool { return m.Applied < index }) {
			return fmt.Errorf("%+v", c.Members)
		}
		return nil
	})
}
