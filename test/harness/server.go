package harness

import (
	"cmp"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/host"
	"bsmtpd/test/tempdir"
)

// ReadyLine is part of the line that a server logs when it is ready.
const ReadyLine = "msg=ready"

// Server is "bsmtpd serve" with its own configuration file and data directory. It can be started any number of
// times. When the test ends, the server is stopped and its log is checked for errors.
//
// A test may change the exported fields while the server is not running.
type Server struct {
	T        testing.TB
	Data     string         // the data directory
	Config   string         // the configuration file
	Settings Settings       // see Set
	API      *client.Client // connects to the admin socket

	Program string                // the binary; "" is the result of the function Program
	Args    []string              // additional arguments of "serve"
	Env     []string              // additional environment of "serve"
	Wrap    []string              // a command that is put in front of "bsmtpd serve"
	Spawn   func(*exec.Cmd) error // starts the process; the default is exec.Cmd.Start
	Ready   func() error          // the readiness check; the default looks for ReadyLine

	// Expected lists parts of log lines that must not fail the test.
	Expected []string
	// ExpectFaults is for tests that break the server's disk, network or cluster. Error-level log lines do not
	// fail the test, although panics still do, and the server is killed at the end instead of stopped.
	ExpectFaults bool

	mu        sync.Mutex // guards processes
	processes []*Process // oldest first
	awaited   *Process   // the latest process whose exit the test has seen
}

// NewServer writes the configuration of a server, but does not start it. The data directory is a temporary one
// unless the settings have node.data_dir. Most tests pass Isolated().With(...).
func NewServer(t testing.TB, settings Settings) *Server {
	t.Helper()
	dir := tempdir.Short(t)
	s := &Server{T: t, Config: filepath.Join(dir, "bsmtpd.yaml"), Spawn: (*exec.Cmd).Start}
	s.Ready = func() error { return s.Process().CheckLogged(ReadyLine) }
	s.Set(Settings{"node.data_dir": filepath.Join(dir, "data")}.With(settings))
	t.Cleanup(s.cleanup)
	return s
}

// Set adds to Settings and writes the configuration file. Data and API follow node.data_dir.
func (s *Server) Set(extra Settings) {
	s.T.Helper()
	s.Settings = s.Settings.With(extra)
	if data := s.Settings["node.data_dir"].(string); data != s.Data {
		s.Data, s.API = data, client.Socket(host.System().Net, filepath.Join(data, "admin.sock"))
	}
	s.WriteConfig(nil)
}

// WriteConfig writes Settings and extra to the configuration file. Unlike Set, it does not change Settings.
func (s *Server) WriteConfig(extra Settings) {
	s.T.Helper()
	if err := s.Settings.With(extra).Write(s.Config); err != nil {
		s.T.Fatal(err)
	}
}

// Reload calls WriteConfig, sends SIGHUP and waits until the server has loaded the file.
func (s *Server) Reload(extra Settings) {
	s.T.Helper()
	reloads := func() int { return strings.Count(s.Log().String(), "configuration reloaded") }
	before := reloads()
	s.WriteConfig(extra)
	s.Process().Signal(syscall.SIGHUP)
	Until(s.T, "the configuration is reloaded", func() bool { return reloads() > before })
}

func (s *Server) binary() string {
	if s.Program != "" {
		return s.Program
	}
	return Program(s.T)
}

// Launch starts the process, unless it is running, and returns without waiting. args are passed to "serve".
func (s *Server) Launch(args ...string) {
	s.T.Helper()
	argv := slices.Concat(s.Wrap, []string{s.binary(), "serve", "--config", s.Config}, s.Args, args)
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.processes); n > 0 && s.processes[n-1].Alive() {
		return
	}
	p, err := StartWith(s.Spawn, argv, s.Env...)
	if err != nil {
		s.T.Fatal(err)
	}
	s.processes = append(s.processes, p)
}

// TryStart launches the server and waits until it is ready or has exited. It reports whether it became ready.
func (s *Server) TryStart(args ...string) (ready bool) {
	s.T.Helper()
	s.Launch(args...)
	err := s.Process().WaitUntil(s.Ready)
	if err != nil && s.Alive() {
		s.T.Fatalf("%s neither becomes ready nor exits: %v", s.Name(), err)
	}
	if err != nil {
		s.awaited = s.Process()
	}
	return err == nil
}

// Start launches the server and waits until it is ready.
func (s *Server) Start(args ...string) {
	s.T.Helper()
	if !s.TryStart(args...) {
		s.T.Fatalf("%s does not start:\n%s", s.Name(), s.Log().Tail(40))
	}
}

// Stop sends SIGTERM and waits for the exit, which must be clean.
func (s *Server) Stop() {
	s.T.Helper()
	if err := s.Process().Stop(Timeout); err != nil {
		s.T.Fatalf("%s: %v", s.Name(), err)
	}
}

// Kill sends SIGKILL and waits for the exit.
func (s *Server) Kill() { s.Process().Kill() }

// Restart stops the server and starts it again.
func (s *Server) Restart() {
	s.T.Helper()
	s.Stop()
	s.Start()
}

// Wait waits until the server exits, and returns the exit code.
func (s *Server) Wait() int {
	s.T.Helper()
	s.awaited = s.Process()
	code, exited := s.Process().Wait(Timeout)
	if !exited {
		s.T.Fatalf("%s does not exit:\n%s", s.Name(), s.Log().Tail(40))
	}
	return code
}

// Name returns node.name, or "the server" if it is not set.
func (s *Server) Name() string {
	name, _ := s.Settings["node.name"].(string)
	return cmp.Or(name, "the server")
}

// Processes returns every process that was launched, oldest first.
func (s *Server) Processes() []*Process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clip(s.processes)
}

// Process returns the latest process, or nil before the first launch.
func (s *Server) Process() *Process {
	if all := s.Processes(); len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// Alive reports whether the server is running.
func (s *Server) Alive() bool {
	p := s.Process()
	return p != nil && p.Alive()
}

func (s *Server) cleanup() {
	s.API.Close()
	if s.Process() == nil {
		return
	}
	if err := s.Process().UnexpectedExit(); err != nil && !s.ExpectFaults && s.awaited != s.Process() {
		s.T.Errorf("%s exited unexpectedly: %v", s.Name(), err)
	}
	if s.Alive() && !s.ExpectFaults && !s.T.Failed() {
		if err := s.Process().Stop(Timeout); err != nil {
			s.T.Error(err)
		}
	}
	s.Kill()
	s.CheckLog()
	if s.T.Failed() || verbose {
		s.T.Logf("the log of %s ends with:\n%s", s.Name(), Tail(s.FullLog(), 60))
	}
}
