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

// serverConfig is what a scenario wants of a server.
type serverConfig struct {
	hold        bool           // what comes in stays
	route       string         // host:port of the customer's server
	filtered    bool           // the customer has the filter
	connections int            // to the customer's server at the same time; 0: the server's default
	settings    map[string]any // more of bsmtpd's, by key
	outbound    bool           // the one customer sends to the world
	transports  string         // then Postfix's table of where it is; it asks no name server
}

// server is what is measured.
type server interface {
	name() string
	start(ctx context.Context, s serverConfig) error // with an empty queue; returns when it takes mail
	stop()                                           // also of one that did not start
	addr() string
	queued(ctx context.Context) (int, error)  // messages
	isIdle(ctx context.Context) (bool, error) // nothing is being delivered
	flush(ctx context.Context) error          // try to deliver all mail now
	group() *processGroup
}

// process is a process of ours.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{} // closed when it has ended
}

// startProcess starts a process that ends with this one.
func startProcess(cmd *exec.Cmd) (*process, error) {
	killOnParentExit(cmd)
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
	p := &process{cmd: cmd, exited: make(chan struct{})}
	go func() {
		cmd.Wait()
		close(p.exited)
	}()
	return p, nil
}

// stop asks the process to end, and makes it after patience.
func (p *process) stop(timeout time.Duration) {
	if p == nil {
		return
	}
	p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.exited:
	case <-time.After(timeout):
		p.cmd.Process.Kill()
		<-p.exited
	}
}

// kill takes the process away without a word.
func (p *process) kill() {
	p.cmd.Process.Kill()
	<-p.exited
}

func (p *process) alive() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// freeAddr is a port of loopback where nobody listens, below those that the system gives to
// clients, and those of other tests: a server on it can go down and come up again.
func freeAddr() (string, error) { return freeAddrOn("127.0.0.1") }

func freeAddrOn(ip string) (string, error) {
	for range 1000 {
		if addr := net.JoinHostPort(ip, strconv.Itoa(3_000+rand.IntN(7_000))); harness.CanListen(addr) {
			return addr, nil
		}
	}
	return "", fmt.Errorf("no free port on %s", ip)
}
