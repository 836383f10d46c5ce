package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// bsmtpd runs the bsmtpd binary as a child process. It implements server.
type bsmtpd struct {
	b      *bench
	dir    string // contains the data directory, log file and configuration
	smtp   string
	radius string
	api    *client.Client
	proc   *process
	procs  *processGroup
	log    *os.File

	heldAccounts int // see serverConfig.accounts

	// The remaining fields distinguish the nodes of a localCluster.
	node         string         // node name; empty for a standalone server
	ip           string         // IP address of all the node's listeners
	nodeSettings map[string]any // settings of this node only
	joinArgs     []string       // additional arguments of "serve"
	sharedGroup  bool           // procs belongs to the cluster, not to this node
}

var _ server = (*bsmtpd)(nil)

func newBsmtpd(b *bench) *bsmtpd { return &bsmtpd{b: b, procs: &processGroup{}, ip: "127.0.0.1"} }

func (s *bsmtpd) name() string         { return "bsmtpd" }
func (s *bsmtpd) addr() string         { return s.smtp }
func (s *bsmtpd) group() *processGroup { return s.procs }
func (s *bsmtpd) dataDir() string      { return filepath.Join(s.dir, "data") }

// hugeQuota is a quota that no scenario reaches.
const hugeQuota = 1 << 40

// start starts a new node and creates its accounts.
func (s *bsmtpd) start(ctx context.Context, cfg serverConfig) error {
	if err := s.configure(cfg); err != nil {
		return err
	}
	if err := s.launch(ctx); err != nil {
		return err
	}
	if s.heldAccounts = cfg.accounts; s.heldAccounts > 0 {
		return s.addHeldAccounts(ctx)
	}
	return s.addCustomer(ctx, cfg)
}

// addHeldAccounts imports the accounts of serverConfig.accounts, and puts their queues on hold.
func (s *bsmtpd) addHeldAccounts(ctx context.Context) error {
	populated := populatedServer{bsmtpd: s, accounts: s.heldAccounts}
	if err := populated.importAccounts(ctx, func(int) string { return "127.0.0.1:1" }); err != nil {
		return err
	}
	var holds errgroup.Group
	holds.SetLimit(16)
	for i := range s.heldAccounts {
		holds.Go(func() error { return s.api.HoldQueue(ctx, "account/"+accountLogin(i), wire.QueueHold{Reason: "bench"}) })
	}
	return holds.Wait()
}

// addCustomer creates the default customer's account and domain, configured according to cfg.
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

// configure creates the directory of a new node, chooses its ports and writes its configuration.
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

// writeConfig writes the configuration file as JSON, which is valid YAML. Besides setting paths and addresses, it
// lifts the limits meant for untrusted clients, as the Postfix configuration does.
func (s *bsmtpd) writeConfig(cfg serverConfig) error {
	settings := map[string]any{
		"node.data_dir": s.dataDir(), "node.hostname": serverHostname,
		"smtpd.listen": []string{s.smtp}, "smtpd.max_per_address": 1000, "smtpd.max_messages": 1_000_000,
		"login.radius.listen": s.radius, "login.files.dir": "", "api.address": "",
		"delivery.sessions_per_network": 0,
	}
	if cfg.outbound {
		settings["relay.listen"] = []string{s.smtp}
	}
	for _, c := range cfg.certificates {
		if c.keyType == keyECDSA {
			settings["smtpd.tls_ecdsa_cert"] = c.certFile
			settings["smtpd.tls_ecdsa_key"] = c.keyFile
		} else {
			settings["smtpd.tls_cert"] = c.certFile
			settings["smtpd.tls_key"] = c.keyFile
		}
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

// configPath returns the path of the configuration file. The file has its own directory because the node watches
// that directory, and would otherwise wake up for every line written to its log.
func (s *bsmtpd) configPath() string { return filepath.Join(s.dir, "etc", "bsmtpd.yaml") }

// startupTimeout limits the wait for a started node to accept mail. It is long because a joining node first copies
// all of the cluster's data.
const startupTimeout = 4 * time.Minute

// spawn starts bsmtpd on the existing data directory.
func (s *bsmtpd) spawn() error {
	var err error
	if s.log, err = os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644); err != nil {
		return err
	}
	defer s.log.Close() // the child has its own descriptor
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
	return nil
}

// kill sends SIGKILL to the node if it is running, and waits until it has exited.
func (s *bsmtpd) kill() {
	if s.proc != nil {
		s.proc.kill()
	}
}

// launch calls spawn and waits for the node's SMTP greeting.
func (s *bsmtpd) launch(ctx context.Context) error {
	if err := s.spawn(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startupTimeout)
	defer cancel()
	exited := s.proc.exited
	go func() {
		select {
		case <-exited: // the node will never accept mail
			cancel()
		case <-ctx.Done():
		}
	}()
	if err := waitAccepting(ctx, s.smtp, ""); err != nil {
		return fmt.Errorf("%w\n%s", err, s.logTail())
	}
	return nil
}

// logTail returns the last 2,000 bytes of the node's log file.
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

// queue returns the default customer's queue, or the zero value if the account never had mail.
func (s *bsmtpd) queue(ctx context.Context) (wire.QueueSummary, error) {
	q, err := s.api.Queue(ctx, "account/"+customer)
	if mail.KindOf(err) == mail.NotFound {
		err = nil
	}
	return q, err
}

func (s *bsmtpd) queued(ctx context.Context) (int, error) {
	if s.heldAccounts > 0 {
		status, err := s.api.Status(ctx)
		return int(status.Messages), err
	}
	q, err := s.queue(ctx)
	return int(q.Messages), err
}

func (s *bsmtpd) isIdle(ctx context.Context) (bool, error) {
	q, err := s.queue(ctx)
	return q.Active == "", err
}

// flush retries the default customer's queue, as "bsmtpd queue retry" does.
func (s *bsmtpd) flush(ctx context.Context) error {
	_, err := s.api.RetryQueue(ctx, "account/"+customer)
	return err
}
