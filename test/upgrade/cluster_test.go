package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// server is a harness.Server as a cluster node whose addresses stay the same while its build changes.
type server struct {
	*harness.Server
	ip string
}

func newServer(t testing.TB, number int) *server {
	name, ip := fmt.Sprint("n", number), fmt.Sprint("127.0.1.", number)
	s := &server{harness.NewServer(t, harness.Isolated().With(harness.Settings{
		"node.name": name, "node.hostname": name + ".provider.example", "node.cluster.listen": harness.FreeAddr(t, ip),
		"smtpd.listen": []string{harness.FreeAddr(t, ip)}, "smtpd.max_per_address": 1000, "api.address": harness.FreeAddr(t, ip), "login.radius.listen": "",
		"delivery.connect_timeout": "2s", "spool.retry": "1s",
		"node.raft.apply_timeout": nil, // the default, so that a stalled commit becomes a visible 451
	})), ip}
	s.Ready, s.ExpectFaults = s.Readyz, true
	s.useBuild(buildCurrent)
	return s
}

// useBuild selects the build for the following starts and commands. The server must not be running.
func (s *server) useBuild(build string) {
	s.T.Helper()
	s.Program = binaryFor(s.T, build)
	var resolver any = []string{"127.0.0.1:1"} // no DNS queries about senders
	if build == buildPreFilter {
		resolver = nil // this build has no filter settings
	}
	s.Set(harness.Settings{"filter.ask.resolver": resolver})
}

// skewClock sets the server's clock offset, effective at the next start. Only buildNext supports it.
func (s *server) skewClock(skew string) { s.Env = []string{"NEXT_CLOCK=" + skew} }

// expectStartFailure starts the server, checks that it exits with an error, and returns its last error message.
func (s *server) expectStartFailure(args ...string) string {
	s.T.Helper()
	s.Launch(args...)
	if s.Wait() == 0 {
		s.T.Fatalf("%s ended as if all were well:\n%s", s.Name(), s.Log())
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

func newTestCluster(t testing.TB, count int, build string) testCluster {
	t.Helper()
	return newTestClusterWith(t, count, build, nil)
}

// newTestClusterWith is like newTestCluster, with additional settings for every node.
func newTestClusterWith(t testing.TB, count int, build string, settings harness.Settings) testCluster {
	t.Helper()
	var tc testCluster
	for i := range count {
		s := newServer(t, i+1)
		s.Set(settings)
		s.useBuild(build)
		if i == 0 {
			s.InitCluster()
			s.Start()
		} else {
			s.Start("--join", tc[0].PeerAddr(), "--token", tc[0].JoinToken())
		}
		tc = append(tc, s)
		tc.waitHealthy(t)
	}
	return tc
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
