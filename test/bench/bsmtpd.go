package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// bsmtpd is the finished program as a process of its own.
type bsmtpd struct {
	b      *bench
	dir    string // data, log and configuration are below
	smtp   string
	radius string
	api    *client.Client
	proc   *process
	procs  *processGroup
	log    *os.File

	// Of a node in a trio.
	node         string         // empty: it is alone
	ip           string         // where all its ports are
	nodeSettings map[string]any // settings of this node only
	joinArgs     []string       // further arguments of serve
	sharedGroup  bool           // all is the trio's
}

var _ server = (*bsmtpd)(nil)

func newBsmtpd(b *bench) *bsmtpd { return &bsmtpd{b: b, procs: &processGroup{}, ip: "127.0.0.1"} }

func (s *bsmtpd) name() string         { return "bsmtpd" }
func (s *bsmtpd) addr() string         { return s.smtp }
func (s *bsmtpd) group() *processGroup { return s.procs }
func (s *bsmtpd) dataDir() string      { return filepath.Join(s.dir, "data") }

// hugeQuota is a quota that no scenario reaches.
const hugeQuota = 1 << 40

// start runs a new node with the one customer.
func (s *bsmtpd) start(ctx context.Context, cfg serverConfig) error {
	if err := s.configure(cfg); err != nil {
		return err
	}
	if err := s.launch(ctx); err != nil {
		return err
	}
	return s.addCustomer(ctx, cfg)
}

// addCustomer makes the one customer.
func (s *bsmtpd) addCustomer(ctx context.Context, cfg serverConfig) error {
	route := cfg.route
	if route == "" {
		route = "127.0.0.1:1"
	}
	if _, err := s.api.AddAccount(ctx, wire.Account{Login: customer, Quota: hugeQuota, Route: route + "/none", Filtered: cfg.filtered}); err != nil {
		return err
	}
	if _, err := s.api.AddDomain(ctx, wire.Domain{Name: customerDomain, Login: customer}); err != nil {
		return err
	}
	if cfg.outbound {
		if err := s.api.PutRelayServer(ctx, customer, "127.0.0.1", "bench"); err != nil {
			return err
		}
	}
	if cfg.hold {
		return s.api.HoldQueue(ctx, "account/"+customer, wire.QueueHold{Reason: "bench"})
	}
	return nil
}

// configure makes the directory of a new node.
func (s *bsmtpd) configure(cfg serverConfig) error {
	var err error
	if s.dir, err = s.b.newDir("bsmtpd" + s.node); err != nil {
		return err
	}
	for _, a := range []*string{&s.smtp, &s.radius} {
		if *a, err = freeAddrOn(s.ip); err != nil {
			return err
		}
	}
	s.api = client.Socket(host.System().Net, filepath.Join(s.dataDir(), "admin.sock"))
	return s.writeConfig(cfg)
}

// writeConfig writes the configuration: JSON, which is YAML too. Beside the places
// it lifts limits that are meant for strangers, as Postfix's are lifted.
func (s *bsmtpd) writeConfig(cfg serverConfig) error {
	settings := map[string]any{
		"node.data_dir": s.dataDir(), "node.hostname": "mx.provider.example",
		"smtpd.listen": []string{s.smtp}, "smtpd.max_per_address": 1000, "smtpd.max_messages": 1_000_000,
		"login.radius.listen": s.radius, "login.files.dir": "", "api.address": "",
		"delivery.sessions_per_network": 0,
	}
	if cfg.outbound {
		settings["relay.listen"] = []string{s.smtp}
	}
	if cfg.connections > 0 {
		settings["delivery.connections_per_account"] = cfg.connections
	}
	maps.Copy(settings, cfg.settings)
	maps.Copy(settings, s.nodeSettings)
	if err := os.MkdirAll(filepath.Dir(s.configPath()), 0o755); err != nil {
		return err
	}
	return harness.Settings(settings).Write(s.configPath())
}

// configPath has a folder of its own: the node watches that, and would wake for each line of its log.
func (s *bsmtpd) configPath() string { return filepath.Join(s.dir, "etc", "bsmtpd.yaml") }

// startupTimeout is how long after its start a node may take no mail: one that joins copies
// first all that the others hold.
const startupTimeout = 4 * time.Minute

// launch starts the program on the data that is there.
func (s *bsmtpd) launch(ctx context.Context) error {
	var err error
	if s.log, err = os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644); err != nil {
		return err
	}
	defer s.log.Close() // the child has its own
	if !s.sharedGroup {
		s.procs = newProcessGroup("bsmtpd")
	}
	cmd := s.procs.command(s.b.binary, append([]string{"serve", "--config", s.configPath()}, s.joinArgs...)...)
	cmd.Stdout, cmd.Stderr = s.log, s.log
	if s.proc, err = startProcess(cmd); err != nil {
		return err
	}
	if !s.sharedGroup {
		s.procs.rootPID = cmd.Process.Pid
	}
	ctx, cancel := context.WithTimeout(ctx, startupTimeout)
	defer cancel()
	go func() {
		select {
		case <-s.proc.exited: // it will not take any
			cancel()
		case <-ctx.Done():
		}
	}()
	if err := waitAccepting(ctx, s.smtp, ""); err != nil {
		return fmt.Errorf("%w\n%s", err, s.logTail())
	}
	return nil
}

// logTail is the end of the log.
func (s *bsmtpd) logTail() string {
	b, _ := os.ReadFile(filepath.Join(s.dir, "log"))
	return string(b[max(0, len(b)-2000):])
}

func (s *bsmtpd) stop() {
	if s.api != nil {
		s.api.Close()
	}
	s.proc.stop(40 * time.Second)
	if !s.sharedGroup {
		s.procs.terminate()
	}
	s.proc = nil
}

// queue is the customer's; the zero value: it never had mail.
func (s *bsmtpd) queue(ctx context.Context) (wire.QueueSummary, error) {
	q, err := s.api.Queue(ctx, "account/"+customer)
	if mail.KindOf(err) == mail.NotFound {
		err = nil
	}
	return q, err
}

func (s *bsmtpd) queued(ctx context.Context) (int, error) {
	q, err := s.queue(ctx)
	return int(q.Messages), err
}

func (s *bsmtpd) isIdle(ctx context.Context) (bool, error) {
	q, err := s.queue(ctx)
	return q.Active == "", err
}

// flush is what "bsmtpd queue retry" does.
func (s *bsmtpd) flush(ctx context.Context) error {
	_, err := s.api.RetryQueue(ctx, "account/"+customer)
	return err
}
