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

// The demo that stays: a provider with customers, a day of their mail, and the pages to look at it.

// demoPages are where the pages of the demo stand, if nobody says otherwise.
const demoPages = "127.0.0.1:8026"

// demoClock lets a day pass in seconds. The node believes a clock that leaps by less than a minute, so
// it goes in steps, and the node looks at it after each. What the system's clock is set to meanwhile does
// not count: added to a step, it would be too much, and the node would stay in the past.
type demoClock struct {
	began  time.Time
	behind atomic.Int64
}

const (
	demoDay  = 25 * time.Hour
	demoLeap = 30 * time.Second
)

func (c *demoClock) now() time.Time {
	behind := time.Duration(c.behind.Load())
	if behind == 0 {
		return time.Now()
	}
	return c.began.Round(0).Add(time.Since(c.began) - behind)
}

// pass lets time go by; look makes the node look at the clock. It stops at the present.
func (c *demoClock) pass(d time.Duration, look func() error) error {
	for ; d > 0 && c.behind.Load() > 0; d -= demoLeap {
		c.behind.Store(max(0, c.behind.Load()-int64(min(d, demoLeap))))
		if err := look(); err != nil {
			return err
		}
	}
	return nil
}

// runWithSampleData fills a server and leaves it running until ctx ends.
func runWithSampleData(ctx context.Context, a *cli.App, run RunFunc, address string) error {
	dir, err := os.MkdirTemp("", "bsmtpd-demo-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	t := &demoTown{demonstration: &demonstration{App: a, run: run, ctx: ctx, dir: filepath.Join(dir, "data")}}
	if err := t.open(address); err != nil {
		return err
	}
	defer t.close()
	a.Note("generating a day of mail for %d customers; this takes a few seconds", len(townsmen))
	for _, act := range []func() error{t.settle, t.day, t.evening} {
		if err := act(); err != nil {
			return err
		}
	}
	if err := t.tellDoors(); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return nil
	case err := <-t.ended:
		return fmt.Errorf("the server has stopped: %w", err)
	}
}

// open starts the node, with a clock that is a day behind.
func (t *demoTown) open(address string) error {
	t.clock.began = time.Now()
	t.clock.behind.Store(int64(demoDay))
	if err := t.servers.open(t.ctx, t.Host.Net); err != nil {
		return err
	}
	if l, err := net.Listen("tcp", address); err != nil {
		if address != demoPages {
			return fmt.Errorf("--portal %s: %w", address, err)
		}
		address = "127.0.0.1:0"
	} else {
		l.Close()
	}
	conf := config.Default()
	conf.Node.DataDir, conf.Node.Hostname, conf.Node.Name = t.dir, "mx1.lijnwerk.example", "ams1"
	conf.Node.ProviderDomains = []mail.Domain{"lijnwerk.example"}
	conf.SMTPD.Listen, conf.Relay.Listen = []string{"127.0.0.1:0"}, []string{"127.0.0.1:0"}
	conf.SMTPD.Postmaster = "postmaster@lijnwerk.example"
	conf.Login.Radius.Listen, conf.API.Address = "127.0.0.1:0", address
	conf.API.MXHosts = []string{"mx1.lijnwerk.example", "mx2.lijnwerk.example"}
	conf.DNSWatch.ScanInterval, conf.DNSWatch.RecheckInterval = 10*time.Minute, 4*time.Second // its page has something to show at once
	conf.Delivery.Smarthost = t.servers.world.addr
	conf.Filter.Defaults = []string{"spam=quarantine", "recipients=off", "greylist=off"}
	conf.Delivery.SourceAddresses = []string{"127.0.0.1"}
	conf.Spool.Sweep = demoDay // its day is over before a node looks whether a sweep is due
	conf.Portal.Offers = slices.Grow(conf.Portal.Offers, 2)[:2]
	room, more := &conf.Portal.Offers[0], &conf.Portal.Offers[1]
	room.Name, room.NameNL, room.Price, room.PriceNL, room.Quota = "5 GiB of storage", "5 GiB opslag", "€2.50 per month", "€ 2,50 per maand", 5<<30
	more.Name, more.NameNL, more.Price, more.PriceNL, more.Plan = "Higher sending limit", "Hogere verzendlimiet", "€5.00 per month", "€ 5,00 per maand", "paid"
	conf.Portal.Name = "Lijnwerk mail"
	if !strings.HasSuffix(address, ":0") {
		conf.Portal.URL = "http://" + address // letters lead to the pages
	}
	conf.Portal.Help, conf.Portal.HelpNL = "Questions? Call 020 555 01 40.", "Vragen? Bel 020 555 01 40."
	h := t.Host
	h.DNS = townDNS{}
	n, err := node.New(node.Options{Config: conf, Host: h, Log: slog.New(slog.DiscardHandler), Version: cli.Version(), Wall: t.clock.now})
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(t.ctx))
	t.stop, t.ended = stop, make(chan error, 1)
	go func() { t.ended <- n.Run(ctx) }()
	t.listen = n.Listens()
	t.App.Data = t.dir
	t.client, err = t.App.Client()
	return err
}

func (t *demoTown) close() {
	t.servers.close()
	if t.client != nil {
		t.client.Close()
	}
	t.stop()
	select {
	case <-t.ended:
	case <-time.After(20 * time.Second):
	}
}

// door is somebody who can log in.
type door struct {
	Role     string `json:"role"`
	Name     string `json:"name"`
	Password string `json:"password"`
}

// tellDoors makes the passwords, and says where to go.
func (t *demoTown) tellDoors() error {
	var doors []door
	for _, p := range []struct{ name, role string }{{"marloes", "operator"}, {"anna", "helpdesk"}, {"netwerkhulp", "partner"}} {
		set, err := t.client.PutPerson(t.ctx, p.name, wire.PutPerson{Role: p.role, Generate: true})
		if err != nil {
			return err
		}
		doors = append(doors, door{p.role, p.name, set.Secret})
	}
	for _, login := range []mail.Login{"bakker", "devries"} {
		if err := t.client.SetPartner(t.ctx, login, "netwerkhulp"); err != nil {
			return err
		}
	}
	if err := t.client.PutRelayServer(t.ctx, "jansen", "kantoor", "office server"); err != nil {
		return err
	}
	for _, login := range []mail.Login{"jansen", "bakker"} {
		set, err := t.client.SetPassword(t.ctx, login, "", wire.SetPassword{})
		if err != nil {
			return err
		}
		doors = append(doors, door{"customer", string(login), set.Secret})
	}
	url := "http://" + t.listen["api.address"][1]
	if t.JSON() {
		err := t.PrintJSON(map[string]any{"url": url, "doors": doors, "data": t.dir, "smtp": t.listen["smtpd.listen"][0]})
		t.Out.Flush()
		return err
	}
	fmt.Fprintf(t.Out, "\nOpen %s and log in:\n\n", url)
	table := t.Table("ROLE", "NAME", "PASSWORD")
	for _, d := range doors {
		table.Row(d.Role, d.Name, d.Password)
	}
	err := table.End()
	fmt.Fprintf(t.Out, "\nThe MailMirror password for jansen is %q.\n", demoMirror)
	fmt.Fprintf(t.Out, "\nYou can also run commands: bsmtpd queue summary --data %s\nPress Ctrl-C to stop the demo and delete its data.\n", t.dir)
	t.Out.Flush()
	return err
}
