package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/test/harness"
)

// patience is how long a test waits for what must come. Nothing here is a measurement.
const patience = 3 * time.Minute

var scratch string // of the whole run; removed at its end

func TestMain(m *testing.M) {
	os.Exit(harness.Scratch(func(dir string) int {
		scratch = dir
		return m.Run()
	}))
}

// The builds: the one of these sources, the one after it, which knows one more kind of
// command (cluster/next.go), and four releases before.
var builds = map[string]func() (string, error){
	this: sync.OnceValues(func() (string, error) { return harness.Program(scratch) }),
	next: sync.OnceValues(func() (string, error) {
		return harness.Build(filepath.Join(scratch, next), "-tags", "bsmtpd_next")
	}),
	older:    sync.OnceValues(func() (string, error) { return buildReleased(scratch, older, beforeFilter) }),
	last:     sync.OnceValues(func() (string, error) { return buildReleased(scratch, last, beforeRelay) }),
	relaying: sync.OnceValues(func() (string, error) { return buildReleased(scratch, relaying, firstRelay) }),
	pageless: sync.OnceValues(func() (string, error) { return buildReleased(scratch, pageless, beforePages) }),
}

const (
	this     = "bsmtpd"
	next     = "bsmtpd-next"
	older    = "bsmtpd-older"
	last     = "bsmtpd-last"
	relaying = "bsmtpd-relay"
	pageless = "bsmtpd-pageless"
)

func program(t testing.TB, name string) string {
	t.Helper()
	bin, err := builds[name]()
	if errors.Is(err, errNoHistory) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

// until asks again until it is so; a test ends if it never is.
func until(t testing.TB, what string, so func() error) {
	t.Helper()
	var err error
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if err = so(); err == nil {
			return
		}
	}
	t.Fatalf("%s: %v", what, err)
}

var ports harness.Ports

// free is an address with this IP where nobody listens.
func free(t testing.TB, ip string) string {
	t.Helper()
	addr, err := ports.At(ip)
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

// server is one node: "bsmtpd serve", started as often as need be on one directory.
type server struct {
	t     testing.TB
	name  string
	build string // this, next, older or last
	data  string
	smtp  string // addresses
	link  string
	http  string
	more  []string // further arguments
	clock string   // by how much its clock is wrong; for the next build only
	api   *client.Client

	run *harness.Process // the latest; nil: it is off
	log *harness.Log     // of the latest
}

func newServer(t testing.TB, number int) *server {
	name, address := fmt.Sprint("n", number), fmt.Sprint("127.0.1.", number)
	s := &server{t: t, name: name, build: this, data: filepath.Join(t.TempDir(), name),
		smtp: free(t, address), link: free(t, address), http: free(t, address)}
	s.api = client.Socket(host.System().Net, filepath.Join(s.data, "admin.sock"))
	t.Cleanup(func() { s.kill() })
	return s
}

// settings are what every command that opens the directory is told.
func (s *server) settings() []string {
	var args []string
	for _, set := range []string{
		"node.name=" + s.name, "node.data_dir=" + s.data, "node.cluster.listen=" + s.link, "node.hostname=" + s.name + ".provider.example",
		"node.low_space.soft_bytes=0", "node.low_space.hard_bytes=0", "node.low_space.soft_inodes=0", "node.low_space.hard_inodes=0",
		"smtpd.listen=" + s.smtp, "smtpd.max_per_address=1000", "api.address=" + s.http, "login.radius.listen=",
		"delivery.connect_timeout=2s", "delivery.smarthost=127.0.0.1:1", "spool.retry=1s",
	} {
		args = append(args, "--set", set)
	}
	if s.build != older { // which has no filter; nobody is asked about strangers here
		args = append(args, "--set", "filter.ask.resolver=127.0.0.1:1")
	}
	return args
}

// tool runs another command of the node's build to its end.
func (s *server) tool(stdin string, args ...string) (out string, err error) {
	s.t.Helper()
	bin := program(s.t, s.build) // it may have to be built
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, bin, args...)
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Env = append(os.Environ(), "BSMTPD_NODE_NAME="+s.name)
	b, err := cmd.CombinedOutput()
	return string(b), err
}

// launch starts the process and does not wait.
func (s *server) launch(args ...string) {
	s.t.Helper()
	run, err := harness.Start(append(append(append([]string{program(s.t, s.build), "serve"}, s.settings()...), s.more...), args...), "NEXT_CLOCK="+s.clock)
	if err != nil {
		s.t.Fatal(err)
	}
	s.run, s.log = run, &run.Log
}

// found makes the directory of a new cluster's first node.
func (s *server) found() {
	s.t.Helper()
	if out, err := s.tool("", append([]string{"cluster", "init"}, s.settings()...)...); err != nil {
		s.t.Fatal(err, out)
	}
}

// start starts the process and waits until it is ready.
func (s *server) start(args ...string) {
	s.t.Helper()
	s.launch(args...)
	until(s.t, s.name+" is ready", func() error {
		if !s.run.Alive() {
			s.t.Fatalf("%s does not start:\n%s", s.name, s.log)
		}
		return s.readyz()
	})
}

// readyz is what a balancer hears.
func (s *server) readyz() error {
	resp, err := http.Get("http://" + s.http + "/readyz")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		var why bytes.Buffer
		why.ReadFrom(resp.Body)
		return fmt.Errorf("%s: %s", resp.Status, why.String())
	}
	return nil
}

// ended waits for the end of the process and gives its exit code.
func (s *server) ended() int {
	s.t.Helper()
	code, ended := s.run.Wait(patience)
	if !ended {
		s.t.Fatalf("%s does not end:\n%s", s.name, s.log)
	}
	s.run = nil
	return code
}

// stop ends the process as a service manager does.
func (s *server) stop() {
	s.t.Helper()
	if err := s.run.Stop(patience); err != nil {
		s.t.Fatalf("%s: %v", s.name, err)
	}
	s.run = nil
}

// refuses starts the process, which must end by itself with an error, and gives what
// it said last.
func (s *server) refuses(args ...string) string {
	s.t.Helper()
	s.launch(args...)
	if s.ended() == 0 {
		s.t.Fatalf("%s ended as if all were well:\n%s", s.name, s.log)
	}
	return lastWords(s.log.String())
}

func (s *server) kill() {
	if s.run != nil {
		s.run.Kill()
		s.run = nil
	}
	if s.log != nil && s.t.Failed() {
		s.t.Logf("the end of the log of %s:\n%s", s.name, s.log.Tail(30))
	}
}

// lastWords are the program's own, without the log.
func lastWords(said string) (words string) {
	for line := range strings.SplitSeq(said, "\n") {
		if strings.HasPrefix(line, "bsmtpd: ") {
			words = line
		}
	}
	return words
}

// fleet is a cluster.
type fleet []*server

func newFleet(t testing.TB, count int, build string) fleet {
	t.Helper()
	var f fleet
	for i := range count {
		s := newServer(t, i+1)
		s.build = build
		if i == 0 {
			s.found()
			s.start()
		} else {
			s.start("--join", f[0].link, "--token", f.token(t))
		}
		f = append(f, s)
		f.settled(t)
	}
	return f
}

func (f fleet) token(t testing.TB) string {
	t.Helper()
	var tok wire.ClusterToken
	until(t, "a token", func() (err error) {
		tok, err = f[0].api.MakeClusterToken(t.Context(), wire.ClusterTokenOrder{Uses: 1, LifeSeconds: 600})
		return err
	})
	return tok.Token
}

// settled waits until all have a vote, all that there is, and are ready.
func (f fleet) settled(t testing.TB) {
	t.Helper()
	for _, s := range f {
		until(t, "all are well, as "+s.name+" sees it", func() error {
			c, err := s.api.Cluster(t.Context())
			if err != nil {
				return err
			}
			if len(c.Members) != len(f) || c.Leader == "" {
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

// leader is the one that leads.
func (f fleet) leader(t testing.TB) *server {
	t.Helper()
	var l *server
	until(t, "one leads", func() error {
		c, err := f.running().api.Cluster(t.Context())
		if err != nil {
			return err
		}
		for _, s := range f {
			if s.name == c.Leader && s.run != nil {
				l = s
				return nil
			}
		}
		return fmt.Errorf("%q leads", c.Leader)
	})
	return l
}

func (f fleet) running() *server {
	for _, s := range f {
		if s.run != nil {
			return s
		}
	}
	return f[0]
}
