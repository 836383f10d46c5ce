package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"syscall"
	"time"

	"bsmtpd/test/harness"
)

// The one customer of scenarios that need no more: all mail is for him.
const (
	customer       = "bench"
	customerDomain = "dest.example"
	recipient      = "user@" + customerDomain
	sender         = "sender@src.example"
)

// setup is what a scenario wants of a server.
type setup struct {
	hold        bool           // what comes in stays
	next        string         // host:port of the customer's server
	filtered    bool           // the customer has the filter
	connections int            // to the customer's server at the same time; 0: the server's default
	settings    map[string]any // more of bsmtpd's, by key
	relays      bool           // the one customer sends to the world
	transports  string         // then Postfix's table of where it is; it asks no name server
}

// server is what is measured.
type server interface {
	name() string
	start(ctx context.Context, s setup) error // with an empty queue; returns when it takes mail
	stop()                                    // also of one that did not start
	addr() string
	queued(ctx context.Context) (int, error)   // messages
	settled(ctx context.Context) (bool, error) // nothing is being delivered
	flush(ctx context.Context) error           // try to deliver all mail now
	group() *group
}

// running is a process of ours.
type running struct {
	cmd  *exec.Cmd
	gone chan struct{} // closed when it has ended
}

// begin starts a process that ends with this one.
func begin(cmd *exec.Cmd) (*running, error) {
	dieWithUs(cmd)
	if cmd.Path == smtpSink && os.Geteuid() == 0 { // it refuses to be root
		u, err := user.Lookup("nobody")
		if err != nil {
			return nil, err
		}
		id, _ := strconv.ParseUint(u.Uid, 10, 32)
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(id), Gid: uint32(id)}
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	r := &running{cmd: cmd, gone: make(chan struct{})}
	go func() {
		cmd.Wait()
		close(r.gone)
	}()
	return r, nil
}

// end asks the process to end, and makes it after patience.
func (r *running) end(patience time.Duration) {
	if r == nil {
		return
	}
	r.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-r.gone:
	case <-time.After(patience):
		r.cmd.Process.Kill()
		<-r.gone
	}
}

// kill takes the process away without a word.
func (r *running) kill() {
	r.cmd.Process.Kill()
	<-r.gone
}

func (r *running) alive() bool {
	select {
	case <-r.gone:
		return false
	default:
		return true
	}
}

// freeAddr is a port of loopback where nobody listens, below those that the system gives to
// clients, and those of other tests: a server on it can go down and come up again.
func freeAddr() (string, error) { return freeAddrOf("127.0.0.1") }

func freeAddrOf(ip string) (string, error) {
	for range 1000 {
		if addr := net.JoinHostPort(ip, strconv.Itoa(3_000+rand.IntN(7_000))); harness.Free(addr) {
			return addr, nil
		}
	}
	return "", fmt.Errorf("no free port on %s", ip)
}
