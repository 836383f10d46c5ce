package demo

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

// This file implements "bsmtpd demo --keep": a server with sample customers, a day of mail and the portal.

// defaultPortalAddr is the default of --portal.
const defaultPortalAddr = "127.0.0.1:8026"

// fastClock simulates a day in a few seconds. The node trusts only clock jumps of less than a minute, so the clock
// advances in steps, and the node must read it after each one.
//
// While it lags, the clock ignores changes to the system time. Added to a step, such a change could exceed the
// limit and leave the node in the past.
type fastClock struct {
	start time.Time
	lag   atomic.Int64
}

const (
	historySpan = 25 * time.Hour
	clockStep   = 30 * time.Second
)

func (c *fastClock) now() time.Time {
	lag := time.Duration(c.lag.Load())
	if lag == 0 {
		return time.Now()
	}
	return c.start.Round(0).Add(time.Since(c.start) - lag)
}

// advance moves the clock forward by d, but not beyond the present. After each step it calls tick, which must make
// the node read the clock.
func (c *fastClock) advance(d time.Duration, tick func() error) error {
	for ; d > 0 && c.lag.Load() > 0; d -= clockStep {
		c.lag.Store(max(0, c.lag.Load()-int64(min(d, clockStep))))
		if err := tick(); err != nil {
			return err
		}
	}
	return nil
}

// runWithSampleData starts a server, loads the sample data and runs until ctx is canceled.
func runWithSampleData(ctx context.Context, a *cli.App, run RunFunc, address string) error {
	dir, err := os.MkdirTemp("", "bsmtpd-demo-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	p := &sampleProvider{demo: &demo{App: a, run: run, ctx: ctx, dir: filepath.Join(dir, "data")}}
	if err := p.open(address); err != nil {
		return err
	}
	defer p.close()
	a.Note("generating a day of mail for %d customers; this takes a few seconds", len(sampleCustomers))
	for _, step := range []func() error{p.createAccounts, p.simulateDay, p.simulateOperator} {
		if err := step(); err != nil {
			return err
		}
	}
	if err := p.printCredentials(); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return nil
	case err := <-p.done:
		return fmt.Errorf("the server has stopped: %w", err)
	}
}

// open starts the node, with a clock that is a day behind.
func (p *sampleProvider) open(address string) error {
	p.clock.start = time.Now()
	p.clock.lag.Store(int64(historySpan))
	if err := p.servers.open(p.ctx, p.Host.Net); err != nil {
		return err
	}
	if l, err := net.Listen("tcp", address); err != nil {
		if address != defaultPortalAddr {
			return fmt.Errorf("--portal %s: %w", address, err)
		}
		address = "127.0.0.1:0"
	} else {
		l.Close()
	}
	conf := config.Default()
	conf.Node.DataDir, conf.Node.Hostname, conf.Node.Name = p.dir, "mx1.lijnwerk.example", "ams1"
	conf.Node.ProviderDomains = []mail.Domain{"lijnwerk.example"}
	conf.SMTPD.Listen, conf.Relay.Listen = []string{"127.0.0.1:0"}, []string{"127.0.0.1:0"}
	conf.SMTPD.Postmaster = "postmaster@lijnwerk.example"
	conf.Login.Radius.Listen, conf.API.Address = "127.0.0.1:0", address
	conf.API.MXHosts = []string{"mx1.lijnwerk.example", "mx2.lijnwerk.example"}
	conf.DNSWatch.ScanInterval, conf.DNSWatch.RecheckInterval = 10*time.Minute, 4*time.Second // fills the DNS monitoring page quickly
	conf.Delivery.Smarthost = p.servers.smarthost.addr
	conf.Filter.Defaults = []string{"spam=quarantine", "recipients=off", "greylist=off"}
	conf.Delivery.SourceAddresses = []string{"127.0.0.1"}
	conf.Spool.SweepInterval = historySpan // the simulated day ends before the node checks whether a sweep is due
	conf.Portal.Offers = slices.Grow(conf.Portal.Offers, 2)[:2]
	storage, sending := &conf.Portal.Offers[0], &conf.Portal.Offers[1]
	storage.Name, storage.NameNL, storage.Price, storage.PriceNL, storage.Quota = "5 GiB of storage", "5 GiB opslag", "€2.50 per month", "€ 2,50 per maand", 5<<30
	sending.Name, sending.NameNL, sending.Price, sending.PriceNL, sending.Plan = "Higher sending limit", "Hogere verzendlimiet", "€5.00 per month", "€ 5,00 per maand", "paid"
	conf.Portal.Name = "Lijnwerk mail"
	if !strings.HasSuffix(address, ":0") {
		conf.Portal.URL = "http://" + address // for links in notices
	}
	conf.Portal.Help, conf.Portal.HelpNL = "Questions? Call 020 555 01 40.", "Vragen? Bel 020 555 01 40."
	h := p.Host
	h.DNS = fakeDNS{}
	n, err := node.New(node.Options{Config: conf, Host: h, Log: slog.New(slog.DiscardHandler), Version: cli.Version(), Wall: p.clock.now})
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(p.ctx))
	p.stop, p.done = stop, make(chan error, 1)
	go func() { p.done <- n.Run(ctx) }()
	p.listenAddrs = n.ListenAddrs()
	p.App.DataDir = p.dir
	p.client, err = p.App.Client()
	return err
}

func (p *sampleProvider) close() {
	p.servers.close()
	if p.client != nil {
		p.client.Close()
	}
	p.stop()
	select {
	case <-p.done:
	case <-time.After(20 * time.Second):
	}
}

// credential is a portal login that the demo prints.
type credential struct {
	Role     string `json:"role"`
	Name     string `json:"name"`
	Password string `json:"password"`
}

// printCredentials creates the portal users and passwords, and prints them with the portal URL.
func (p *sampleProvider) printCredentials() error {
	var credentials []credential
	for _, user := range []struct{ name, role string }{{"marloes", "operator"}, {"anna", "helpdesk"}, {"netwerkhulp", "partner"}} {
		password, err := p.client.PutUser(p.ctx, user.name, wire.PutUser{Role: user.role, Generate: true})
		if err != nil {
			return err
		}
		credentials = append(credentials, credential{user.role, user.name, password.Secret})
	}
	for _, login := range []mail.Login{"bakker", "devries"} {
		if err := p.client.SetPartner(p.ctx, login, "netwerkhulp"); err != nil {
			return err
		}
	}
	if err := p.client.PutRelayServer(p.ctx, "jansen", "kantoor", "office server"); err != nil {
		return err
	}
	for _, login := range []mail.Login{"jansen", "bakker"} {
		password, err := p.client.SetPassword(p.ctx, login, "", wire.SetPassword{})
		if err != nil {
			return err
		}
		credentials = append(credentials, credential{"customer", string(login), password.Secret})
	}
	credentials = append(credentials, credential{"mailbox user", mailboxUser, p.mailboxPassword})
	url := "http://" + p.listenAddrs["api.address"][1]
	if p.JSON() {
		err := p.PrintJSON(map[string]any{"url": url, "doors": credentials, "data": p.dir, "smtp": p.listenAddrs["smtpd.listen"][0]})
		p.Out.Flush()
		return err
	}
	fmt.Fprintf(p.Out, "\nOpen %s and log in:\n\n", url)
	table := p.Table("ROLE", "NAME", "PASSWORD")
	for _, c := range credentials {
		table.Row(c.Role, c.Name, c.Password)
	}
	err := table.Flush()
	fmt.Fprintf(p.Out, "\nThe MailMirror password for jansen is %q.\n", mirrorPassword)
	fmt.Fprintf(p.Out, "\nYou can also run commands: bsmtpd queue summary --data %s\nPress Ctrl-C to stop the demo and delete its data.\n", p.dir)
	p.Out.Flush()
	return err
}
