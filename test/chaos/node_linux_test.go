package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/host"
	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
)

// diskSize is the file system of each node; what is queued must fit three times.
const diskSize = 640 << 20

// node is one "bsmtpd serve", started as often as need be, in its room with its disk.
type node struct {
	t      testing.TB
	n      int // 1 and on
	name   string
	room   *netns.Room
	disk   string // where its file system is mounted
	data   string // in it
	config string
	log    string // file, over all starts
	api    *client.Client

	mu     sync.Mutex // guards all below
	cmd    *exec.Cmd
	gone   chan error // holds the end of cmd once it has come
	asked  bool       // to end, or was killed: its end is no surprise
	paused bool
	starts int
	args   []string // of serve, beside the configuration
}

// settings are keys of the configuration, "smtpd.listen", and their values.
type settings = harness.Settings

func newNode(t testing.TB, n int, room *netns.Room, more settings) *node {
	t.Helper()
	name := fmt.Sprintf("n%d", n)
	s := &node{t: t, n: n, name: name, room: room, disk: filepath.Join(home, name), config: filepath.Join(home, name+".yaml"), log: filepath.Join(home, name+".log")}
	s.data = filepath.Join(s.disk, "data")
	if err := netns.Disk(s.disk, diskSize); err != nil {
		t.Fatal(err)
	}
	all := settings{
		"node.name": name, "node.data_dir": s.data, "node.hostname": name + ".provider.example", "node.log.level": "info",
		"node.low_space.soft_bytes": 0, "node.low_space.hard_bytes": 0, "node.low_space.soft_inodes": 0, "node.low_space.hard_inodes": 0,
		"node.low_space.check_every": "200ms", "node.raft.snapshot_bytes": "16MiB", "node.store.memtable_size": "4MiB",
		"smtpd.listen": []string{s.addr(2525)}, "smtpd.max_per_address": 1000, "api.address": s.addr(8025), "api.token_file": filepath.Join(home, "tokens"),
		"login.radius.listen": s.addr(18130), "login.radius.clients": []map[string]string{{"network": "10.77.0.0/16", "secret": secret}},
		"delivery.smarthost": "127.0.0.1:1", "delivery.connect_timeout": "2s", "delivery.command_timeout": "20s", "delivery.stop_timeout": "10s",
		"spool.retry": "2s", "spool.login_window": "0s", "quota.default": "1TiB",
	}
	if err := all.With(more).Write(s.config); err != nil {
		t.Fatal(err)
	}
	s.api = client.Socket(host.System().Net, filepath.Join(s.data, "admin.sock"))
	return s
}

// addr is host:port of the node.
func (s *node) addr(port int) string { return fmt.Sprintf("%s:%d", s.room.Addr, port) }

// launch starts the process, if none runs, and does not wait.
func (s *node) launch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd != nil && len(s.gone) == 0 {
		return
	}
	bin, err := built()
	if err != nil {
		s.t.Error(err)
		return
	}
	log, err := os.OpenFile(s.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		s.t.Error(err)
		return
	}
	defer log.Close()
	fmt.Fprintf(log, "%s --- start %d %v\n", time.Now().Format(time.StampMilli), s.starts, s.args)
	cmd := exec.Command(bin, append([]string{"serve", "--config", s.config}, s.args...)...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	s.room.Do(func() { err = cmd.Start() })
	if err != nil {
		s.t.Error(err)
		return
	}
	s.cmd, s.gone, s.asked, s.paused = cmd, make(chan error, 1), false, false
	s.starts++
	go func(cmd *exec.Cmd, gone chan error) { gone <- cmd.Wait() }(cmd, s.gone)
}

func (s *node) alive() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cmd != nil && len(s.gone) == 0
}

// surprise gives the end of a process that nobody asked to end; nil: there was none.
func (s *node) surprise() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd == nil || len(s.gone) == 0 || s.asked {
		return nil
	}
	err := <-s.gone
	s.gone <- err
	if err == nil {
		err = fmt.Errorf("exit status 0")
	}
	return err
}

// signal sends one to the process; that it is to end is what asked says.
func (s *node) signal(sig syscall.Signal, asked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd == nil {
		return
	}
	s.asked = s.asked || asked
	s.cmd.Process.Signal(sig)
	switch sig {
	case syscall.SIGSTOP:
		s.paused = true
	case syscall.SIGCONT:
		s.paused = false
	}
}

// kill takes the process away without a word.
func (s *node) kill() {
	s.signal(syscall.SIGKILL, true)
	s.wait(patience)
}

// wait waits for the end of the process and gives its error.
func (s *node) wait(longest time.Duration) (ended bool, err error) {
	s.mu.Lock()
	gone := s.gone
	s.mu.Unlock()
	if gone == nil {
		return true, nil
	}
	select {
	case err := <-gone:
		gone <- err
		return true, err
	case <-time.After(longest):
		return false, nil
	}
}

// stop asks the process to end, which must be no error.
func (s *node) stop() {
	s.signal(syscall.SIGTERM, true)
	ended, err := s.wait(patience)
	if !ended {
		s.signal(syscall.SIGQUIT, true) // its goroutines go to the log
		s.wait(10 * time.Second)
		s.t.Errorf("%s does not stop; its goroutines are in %s", s.name, s.log)
	} else if err != nil {
		s.t.Errorf("%s did not end well: %v", s.name, err)
	}
}

// greets reports whether the node takes mail from the world.
func (s *node) greets() bool {
	c, _ := harness.Enter(s.addr(2525), 2*time.Second)
	if c == nil {
		return false
	}
	defer c.Close()
	c.Say("MAIL FROM:<>\r\n")
	return strings.HasPrefix(c.Reply(), "250")
}

// end is the end of a test, whatever has become of it.
func (s *node) end() {
	s.signal(syscall.SIGCONT, false)
	if s.alive() {
		s.kill()
	}
	s.api.Close()
}

// complaints are lines of the log that tell of a bug.
func (s *node) complaints() (bad []string) {
	b, _ := os.ReadFile(s.log)
	for line := range strings.Lines(string(b)) {
		for _, word := range []string{"goroutine ", "a bug ended", "please report", "panic", "DATA RACE"} {
			if strings.Contains(line, word) {
				bad = append(bad, fmt.Sprintf("%s: %.500s", s.name, strings.TrimSpace(line)))
				break
			}
		}
	}
	return bad
}

// tail is the end of the log.
func (s *node) tail() string {
	const most = 4000
	b, _ := os.ReadFile(s.log)
	return string(b[max(0, len(b)-most):])
}

// waiting counts messages in all queues as this node knows them; -1: it did not say.
func (s *node) waiting() int64 {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	var n int64
	for q, err := range s.api.Queues(ctx, false, false, client.Page{}) {
		if err != nil {
			return -1
		}
		n += q.Messages
	}
	return n
}

// verify looks at every byte of the stopped node's directory and gives what it
// knows up to which entry, and its digest.
func (s *node) verify() (applied uint64, hash string) {
	s.t.Helper()
	bin, _ := built()
	out, err := exec.Command(bin, "spool", "verify", "--config", s.config, "-o", "json").Output()
	var r struct {
		Applied uint64
		Hash    string
		Checks  []struct {
			Name, Found string
			Sound       bool
			Faults      []string
		}
	}
	if jerr := json.Unmarshal(out, &r); jerr != nil {
		s.t.Errorf("%s: verify says %q: %v, %v", s.name, out, err, jerr)
		return 0, ""
	}
	for _, c := range r.Checks {
		if !c.Sound {
			s.t.Errorf("%s: %s: %s %.500v", s.name, c.Name, c.Found, c.Faults)
		}
	}
	return r.Applied, r.Hash
}
