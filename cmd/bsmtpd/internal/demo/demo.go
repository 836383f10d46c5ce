package demo

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

// RunFunc executes a bsmtpd command line in this process and returns its exit code.
type RunFunc func(ctx context.Context, args []string, in io.Reader, out, stderr io.Writer, environ []string) int

// Command returns "bsmtpd demo". The demo calls run for the commands that it shows.
func Command(a *cli.App, run RunFunc) *cobra.Command {
	var keep bool
	var portalAddr string
	c := &cobra.Command{
		Use:   "demo",
		Short: "Run a local demo with real messages",
		Long: `Run bsmtpd and a customer's mail server on loopback, in a temporary directory. The demo
queues mail while the customer is offline, delivers it when a RADIUS Start record arrives,
and then fills the quota. It takes a few seconds and cleans up afterward.

With --keep, it loads sample customers and a day of mail history, prints the portal URL
and credentials, and runs until you press Ctrl-C.`,
		Example: `  bsmtpd demo
  bsmtpd demo --keep`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			if keep {
				return runWithSampleData(c.Context(), a, run, portalAddr)
			}
			return runWalkthrough(c.Context(), a, run)
		},
	}
	c.Flags().BoolVar(&keep, "keep", false, "keep a server running with sample data and the portal")
	c.Flags().StringVar(&portalAddr, "portal", defaultPortalAddr, "local HOST:PORT for the portal (with --keep)")
	a.AddOutputFlag(c)
	return c
}

// demo holds the state of one run of the demo.
type demo struct {
	*cli.App
	run         RunFunc
	ctx         context.Context
	dir         string
	listenAddrs map[string][]string
	server      customerServer
}

// walkthroughTimeout aborts a walkthrough that hangs.
const walkthroughTimeout = 2 * time.Minute

func runWalkthrough(ctx context.Context, a *cli.App, run RunFunc) (err error) {
	ctx, cancel := context.WithTimeout(ctx, walkthroughTimeout)
	defer cancel()
	dir, err := os.MkdirTemp("", "bsmtpd-demo-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	d := &demo{App: a, run: run, ctx: ctx, dir: filepath.Join(dir, "data")}
	stop, err := d.start()
	if err != nil {
		return err
	}
	for _, step := range []func() error{d.addCustomers, d.showOfflineQueuing, d.showLoginDelivery, d.showOverQuota, d.showPartialAcceptance} {
		if err := step(); err != nil {
			stop()
			return err
		}
	}
	d.narrate("The server stops. Queued mail would still be there after a restart.")
	return stop()
}

// start starts a node on free loopback ports and returns a function that stops it.
func (d *demo) start() (stop func() error, err error) {
	conf := config.Default()
	conf.Node.DataDir = d.dir
	conf.Node.Hostname = "mx.provider.example"
	conf.SMTPD.Listen = []string{"127.0.0.1:0"}
	conf.Login.Radius.Listen = "127.0.0.1:0"
	conf.API.Address = "127.0.0.1:0"
	h := d.Host
	h.DNS = fakeDNS{}
	n, err := node.New(node.Options{Config: conf, Host: h, Log: slog.New(slog.DiscardHandler), Version: cli.Version()})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(d.ctx)
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	d.listenAddrs = n.ListenAddrs()
	d.narrate("The server is listening for SMTP on %s and RADIUS on %s.", d.listenAddrs["smtpd.listen"][0], d.listenAddrs["login.radius.listen"][0])
	return func() error { cancel(); return <-done }, d.server.choosePort(d.Host.Rand("demo"))
}

// narrate prints a line of commentary between the steps of the demo.
func (d *demo) narrate(format string, args ...any) {
	d.Out.Flush()
	fmt.Fprintf(d.Out, "\n# "+format+"\n", args...)
}

// runCommand prints a bsmtpd command line, runs it and prints its output.
func (d *demo) runCommand(args ...string) error {
	fmt.Fprintf(d.Out, "$ bsmtpd %s\n", strings.Join(args, " "))
	d.Out.Flush()
	var out, stderr bytes.Buffer
	argv := append([]string{"bsmtpd", "--data", d.dir}, args...)
	code := d.run(d.ctx, argv, strings.NewReader(""), &out, &stderr, nil)
	d.Out.Write(out.Bytes())
	d.Out.Write(stderr.Bytes())
	if code != 0 {
		return fmt.Errorf("bsmtpd %s exited with code %d", strings.Join(args, " "), code)
	}
	return nil
}

func (d *demo) addCustomers() error {
	d.narrate("Add two customers. Jansen runs a mail server on a fixed IP address.")
	for _, args := range [][]string{
		{"account", "add", "jansen", "--address", "127.0.0.1", "--route", d.server.addr, "--quota", "48KiB"},
		{"domain", "add", "jansen.example", "--account", "jansen"},
		{"account", "add", "pietersen", "--route", "127.0.0.1:9"},
		{"domain", "add", "pietersen.example", "--account", "pietersen"},
	} {
		if err := d.runCommand(args...); err != nil {
			return err
		}
	}
	return nil
}

func (d *demo) showOfflineQueuing() error {
	d.narrate("Jansen's server is offline. Mail for it is accepted and queued.")
	for i := range 3 {
		reply, err := d.send("anna@pietersen.example", fmt.Sprintf("Message %d", i+1), 2000, "info@jansen.example")
		if err != nil {
			return err
		}
		if !strings.HasPrefix(reply, "250") {
			return fmt.Errorf("mail was not accepted: %s", reply)
		}
	}
	if err := d.waitFor(func() (bool, error) {
		q, ok, err := d.queueStatus("jansen")
		return ok && q.failing, err
	}); err != nil {
		return err
	}
	d.narrate("The queue shows why delivery is delayed.")
	if err := d.runCommand("queue", "summary"); err != nil {
		return err
	}
	return d.runCommand("queue", "list", "--account", "jansen")
}

func (d *demo) showLoginDelivery() error {
	d.narrate("Jansen's server comes online, and RADIUS reports the login.")
	if err := d.server.start(); err != nil {
		return err
	}
	defer d.server.stop()
	start := time.Now()
	if err := d.sendRADIUSStart("demo-1"); err != nil {
		return err
	}
	for i := range 3 {
		select {
		case got := <-d.server.subjects:
			fmt.Fprintf(d.Out, "%4d ms  Jansen's server received %q\n", time.Since(start).Milliseconds(), got)
			if want := fmt.Sprintf("Message %d", i+1); got != want {
				return fmt.Errorf("messages arrived out of order: got %q, expected %q", got, want)
			}
		case <-d.ctx.Done():
			return fmt.Errorf("the mail was not delivered: %w", d.ctx.Err())
		}
	}
	if err := d.waitFor(func() (bool, error) {
		q, ok, err := d.queueStatus("jansen")
		return ok && q.messages == 0 && !q.active, err
	}); err != nil {
		return err
	}
	d.narrate("A second login within 20 minutes is recorded but does not trigger delivery.")
	if err := d.runCommand("login", "send", "jansen", "--address", "127.0.0.1"); err != nil {
		return err
	}
	return d.runCommand("login", "list")
}

func (d *demo) showOverQuota() error {
	d.narrate("Jansen goes offline, and new mail fills the 48 KiB quota. Mail over the quota is rejected immediately.")
	if err := d.runCommand("login", "send", "jansen", "--event", "stop"); err != nil {
		return err
	}
	for i := range 20 {
		reply, err := d.send("anna@pietersen.example", fmt.Sprintf("Photo %d", i+1), 15_000, "info@jansen.example")
		if err != nil {
			return err
		}
		if strings.HasPrefix(reply, "552") {
			return nil
		}
	}
	return fmt.Errorf("the quota was never reached")
}

func (d *demo) showPartialAcceptance() error {
	d.narrate("A message to both customers is queued for Pietersen only. The sender is notified that Jansen is over quota.")
	reply, err := d.send("bert@pietersen.example", "To you both", 15_000, "info@jansen.example", "info@pietersen.example")
	if err != nil {
		return err
	}
	if !strings.HasPrefix(reply, "250") && !strings.HasPrefix(reply, "552") {
		return fmt.Errorf("unexpected reply: %s", reply)
	}
	if err := d.waitFor(func() (bool, error) {
		q, ok, err := d.queueStatus("pietersen")
		return ok && q.messages >= 2 && !q.active, err
	}); err != nil {
		return err
	}
	if err := d.runCommand("queue", "list", "--account", "pietersen"); err != nil {
		return err
	}
	return d.runCommand("account", "explain", "jansen", "--quick")
}

// sendRADIUSStart sends a RADIUS accounting Start, as an access server would.
func (d *demo) sendRADIUSStart(session string) error {
	p := radius.New(radius.CodeAccountingRequest, []byte("testing123"))
	for _, err := range []error{
		rfc2866.AcctStatusType_Set(p, rfc2866.AcctStatusType_Value_Start),
		rfc2865.UserName_SetString(p, "jansen"),
		rfc2866.AcctSessionID_SetString(p, session),
		rfc2865.FramedIPAddress_Set(p, net.IPv4(127, 0, 0, 1)),
		rfc2865.NASIdentifier_SetString(p, "nas1"),
	} {
		if err != nil {
			return err
		}
	}
	addr := d.listenAddrs["login.radius.listen"][0]
	fmt.Fprintf(d.Out, "> Accounting-Request Start User-Name=jansen Framed-IP-Address=127.0.0.1\n")
	d.Out.Flush()
	reply, err := radius.Exchange(d.ctx, p, addr)
	if err != nil {
		return fmt.Errorf("RADIUS on %s: %w", addr, err)
	}
	fmt.Fprintf(d.Out, "< %s\n", reply.Code)
	return nil
}

// queueStatus holds the queue properties that the demo waits for.
type queueStatus struct {
	messages int64
	failing  bool
	active   bool
}

// queueStatus fetches the status of an account's queue, and reports whether the queue exists.
func (d *demo) queueStatus(login string) (queueStatus, bool, error) {
	a := cli.NewApp(nil, io.Discard, io.Discard, nil)
	a.DataDir = d.dir
	c, err := a.Client()
	if err != nil {
		return queueStatus{}, false, err
	}
	defer c.Close()
	q, err := c.Queue(d.ctx, "account/"+login)
	if mail.KindOf(err) == mail.NotFound {
		return queueStatus{}, false, nil
	}
	return queueStatus{q.Messages, q.Failing, q.Active != ""}, err == nil, err
}

// waitFor polls cond until it returns true or an error, or the demo times out.
func (d *demo) waitFor(cond func() (bool, error)) error {
	for {
		ok, err := cond()
		if err != nil || ok {
			return err
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-d.ctx.Done():
			return d.ctx.Err()
		}
	}
}

// dial opens a connection to the demo's SMTP port.
func (d *demo) dial() (net.Conn, error) {
	return d.Host.Net.Dial(d.ctx, "tcp", netip.Addr{}, d.listenAddrs["smtpd.listen"][0])
}
