package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
	"syscall"
	"time"

	"bsmtpd/test/harness"
)

// The default customer, which receives all mail in scenarios that need only one account, and the default envelope.
const (
	customer       = "bench"
	customerDomain = "dest.example"
	recipient      = "user@" + customerDomain
	sender         = "sender@src.example"
)

const serverHostname = "mx.provider.example"

// serverConfig is the server configuration that a scenario needs.
type serverConfig struct {
	hold        bool           // hold accepted mail instead of delivering it
	route       string         // host:port of the customer's server
	filtered    bool           // enable filtering for the customer
	connections int            // concurrent connections to the customer's server; 0 means the default
	settings    map[string]any // additional bsmtpd settings, by key
	outbound    bool           // the customer relays mail to remote domains
	transports  string         // Postfix transport table for outbound mail, used instead of DNS

	accounts     int           // accounts that replace the default customer, each with a domain and a held queue
	certificates []certificate // for STARTTLS, in order of preference; none disables it
}

// domainTable returns the accounts' domains as input for postmap and exim_dbmbuild.
func (s serverConfig) domainTable() string {
	var table strings.Builder
	for i := range s.accounts {
		fmt.Fprintln(&table, accountDomain(i), "OK")
	}
	return table.String()
}

// server is a mail server being measured.
type server interface {
	name() string
	start(ctx context.Context, s serverConfig) error // starts with an empty queue and waits until ready
	stop()                                           // may be called even if start failed
	addr() string
	queued(ctx context.Context) (int, error)  // returns the number of queued messages
	isIdle(ctx context.Context) (bool, error) // reports whether no delivery is in progress
	flush(ctx context.Context) error          // triggers delivery of all queued mail
	group() *processGroup
}

// noDelivery has the delivery methods of a server that only accepts mail.
type noDelivery struct{}

func (noDelivery) isIdle(context.Context) (bool, error) { return true, nil }
func (noDelivery) flush(context.Context) error          { return errors.ErrUnsupported }

// runTool runs cmd, and includes its output in any error.
func runTool(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return nil
}

// process is a child process of the benchmark.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{} // closed when the process has exited
}

// startProcess starts cmd as a child process that is killed when this process exits.
func startProcess(cmd *exec.Cmd) (*process, error) {
	killOnParentExit(cmd)
	if cmd.Path == smtpSink && os.Geteuid() == 0 { // smtp-sink refuses to run as root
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

// stop sends SIGTERM and waits for the process to exit. It kills the process after timeout.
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

// kill sends SIGKILL and waits for the process to exit.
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

// freeAddr returns a loopback address with an unused port. The port is below the ephemeral range and the range of
// other tests, so it stays free while a server restarts.
func freeAddr() (string, error) { return freeAddrOn("127.0.0.1") }

func freeAddrOn(ip string) (string, error) {
	for range 1000 {
		if addr := net.JoinHostPort(ip, strconv.Itoa(3_000+rand.IntN(7_000))); harness.CanListen(addr) {
			return addr, nil
		}
	}
	return "", fmt.Errorf("no free port on %s", ip)
}
