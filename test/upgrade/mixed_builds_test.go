package upgrade

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/machine"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// The cluster gets a rolling upgrade to a build with one more command type. Once that command has been used, a node
// that is rolled back refuses to start.
func TestBuildsAreMixed(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	tc := newTestCluster(t, 3, buildCurrent)
	l := newLedger()
	tc.addCustomer(t, l.startCustomer(t))

	tc.upgrade(t, tc[1], buildNext)
	for _, leader := range []*server{tc[0], tc[1]} { // the old build, then the new one
		tc.transferLeadership(t, leader)
		for _, s := range tc {
			tc.runAllCommands(t, s)
		}
		// Any node can deliver mail that any other node has accepted.
		stop := make(chan struct{})
		wg := l.startSenders(tc, 6, stop)
		time.Sleep(time.Second)
		close(stop)
		wg.Wait()
		expectProblem(t, tc[1].proposeNext("too early"), fmt.Sprintf("runs an older build that does not support this change (command 900 needs protocol version %d, and the node has %d): upgrade it first, or remove it", machine.ProtocolVersion+1, machine.ProtocolVersion))
	}
	expectProblem(t, tc[0].proposeNext("what is that"), "unknown endpoint POST /api/v1/next")

	tc.upgrade(t, tc[2], buildNext)
	expectProblem(t, tc[2].proposeNext("too early"), "node n1 runs an older build")
	tc.upgrade(t, tc[0], buildNext)
	tc[1].retryProposeNext(t, "first")
	tc.transferLeadership(t, tc[0])
	expectProblem(t, tc[2].proposeNext("second"), "")
	l.audit(t)

	// Roll back n3, which has the new command in its log or receives it from the other nodes.
	refusal := fmt.Sprintf("protocol version %d is in use, and this build supports version %d: this build is older", machine.ProtocolVersion+1, machine.ProtocolVersion)
	for i, stopNode := range []func(){tc[2].Stop, tc[2].Kill} {
		tc[2].retryProposeNext(t, fmt.Sprint("before ", i))
		stopNode()
		tc[0].retryProposeNext(t, fmt.Sprint("while it was off ", i))
		tc[2].useBuild(buildCurrent)
		if message := tc[2].expectStartFailure(); !strings.Contains(message, refusal) {
			t.Errorf("it said: %s\n%s", message, tc[2].Log().Tail(10))
		}
		tc[2].useBuild(buildNext)
		tc[2].Start()
		tc.waitHealthy(t)
	}
	want := "next/while it was off 1, next/before 1, next/while it was off 0, next/before 0, next/second, next/first"
	for _, s := range tc {
		if got := s.nextAuditObjects(t); got != want {
			t.Errorf("%s knows of %s", s.Name(), got)
		}
	}
	for _, s := range tc {
		s.Stop()
		s.verifyDataDir(t, buildNext)
	}
}

// upgrade restarts a node with another build and waits until the cluster is healthy.
func (tc testCluster) upgrade(t *testing.T, s *server, build string) {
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

// retryProposeNext retries proposeNext until it succeeds, which requires that all nodes have announced their
// protocol version.
func (s *server) retryProposeNext(t *testing.T, text string) {
	t.Helper()
	harness.Retry(t, "all speak of the new command", func() error {
		if problem := s.proposeNext(text); problem != "" {
			return fmt.Errorf("%s", problem)
		}
		return nil
	})
}

// proposeNext proposes the command that only buildNext supports. It returns the error response, or "" on success.
func (s *server) proposeNext(text string) (problem string) {
	s.T.Helper()
	token, err := os.ReadFile(filepath.Join(s.Data, "api-token"))
	if err != nil {
		s.T.Fatal(err)
	}
	req, err := http.NewRequestWithContext(s.T.Context(), http.MethodPost, "http://"+s.Addr("api.address")+"/api/v1/next?text="+url.QueryEscape(text), nil)
	if err != nil {
		s.T.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		s.T.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode < 300 {
		return ""
	}
	b, _ := io.ReadAll(resp.Body)
	return resp.Status + ": " + string(b)
}

func expectProblem(t *testing.T, got, want string) {
	t.Helper()
	if (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("the answer was %q, want %q", got, want)
	}
}

// nextAuditObjects returns the objects in the audit records of the new command, newest first.
func (s *server) nextAuditObjects(t *testing.T) string {
	t.Helper()
	var objects []string
	for r, err := range s.API.Audit(t.Context(), client.AuditFilter{By: "next"}, client.Page{}) {
		if err != nil {
			t.Fatal(err)
		}
		objects = append(objects, r.Object)
	}
	return strings.Join(objects, ", ")
}

// runAllCommands performs operator and access server actions on s, so that this node proposes each of the existing
// command types.
func (tc testCluster) runAllCommands(t *testing.T, s *server) {
	t.Helper()
	ctx := t.Context()
	name := "of-" + s.Name()
	step := func(action string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s on %s: %v", action, s.Name(), err)
		}
	}
	_, err := s.API.AddAccount(ctx, wire.Account{Login: "pietersen", Route: "127.0.0.1:1"})
	step("add an account", err)
	_, err = s.API.AddDomain(ctx, wire.Domain{Name: "pietersen.example", Login: "pietersen"})
	step("add a domain", err)
	step("hold a queue", s.API.HoldQueue(ctx, "account/pietersen", wire.QueueHold{Reason: name}))
	snd := &sender{ledger: newLedger(), nodes: testCluster{s}}
	for range 3 { // large messages need both chunk and enqueue commands
		snd.nodeIndex = 0
		if accepted, reason := snd.sendTo("info@pietersen.example", strings.Repeat("All work and no play.\r\n", 20_000)); !accepted {
			t.Fatalf("mail to %s: %s", s.Name(), reason)
		}
	}
	snd.quit()
	_, err = s.API.RetryQueue(ctx, "account/pietersen")
	step("retry a queue", err)
	step("release a queue", s.API.ReleaseQueue(ctx, "account/pietersen"))
	step("suspend", s.API.Suspend(ctx, wire.Suspension{Scope: "account/pietersen", Reason: name}))
	step("resume", s.API.Resume(ctx, "account/pietersen"))
	_, err = s.API.SendLogin(ctx, wire.LoginEvent{Login: "pietersen", Address: "192.0.2.7", Session: name})
	step("log in", err)
	for _, action := range []string{"hold", "release", "retry", "remove"} {
		p, err := s.API.Act(ctx, wire.Action{Action: action, Filter: &wire.Filter{Account: "pietersen"}, Reason: name}, nil)
		step(action, err)
		if p.Done != 3 {
			t.Fatalf("%s on %s: %+v", action, s.Name(), p)
		}
	}
	tok, err := s.API.MakeClusterToken(ctx, wire.ClusterTokenOrder{})
	step("make a token", err)
	step("drop a token", s.API.DropClusterToken(ctx, tok.ID))
	step("remove a domain", s.API.RemoveDomain(ctx, "pietersen.example"))
	step("remove an account", s.API.RemoveAccount(ctx, "pietersen"))
}
