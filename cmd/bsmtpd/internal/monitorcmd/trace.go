package monitorcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// TraceCommand returns "bsmtpd trace".
func TraceCommand(a *cli.App) *cobra.Command {
	var q wire.TraceQuery
	c := &cobra.Command{
		Use:   "trace",
		Short: "Trace live SMTP sessions for a client, an account or an address",
		Long: `Trace live SMTP sessions on all nodes, including those that use TLS: inbound mail, relay
submissions, deliveries to customers, and outbound deliveries. If you combine --client,
--account and --address, all must match. A session that first matches at AUTH, MAIL or
RCPT is shown from its beginning.

Each line shows the time, node and session number. "C:" marks the SMTP client (this
server, during a delivery) and "S:" the SMTP server. Credentials and unrecognized
commands are redacted, as is the reply text for both. Message data is shown only as a size.
Tracing never delays mail; if this command cannot keep up, lines are dropped and counted.

The trace ends on Ctrl-C or when --for or --count is reached. Exit code 3 means that no
session matched.`,
		Example: `  bsmtpd trace --account jansen
  bsmtpd trace --client 192.0.2.0/24 --count 1
  bsmtpd trace --address info@jansen.example --for 10m -o json`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			switch {
			case q.Client+q.Account+q.Address == "":
				return cli.Usagef("specify the sessions to trace with --client, --account or --address")
			case q.Sessions < 0:
				return cli.Usagef("--count %d: use 1 or more", q.Sessions)
			case a.CSV():
				return cli.Usagef("-o csv is not supported by this command; use -o json")
			}
			return runTrace(c.Context(), a, q)
		},
	}
	c.Flags().StringVar(&q.Client, "client", "", "match this IP address or network of the remote client or server")
	c.Flags().StringVar(&q.Account, "account", "", "match sessions in which this account or one of its mailboxes sends, authenticates or receives mail")
	c.Flags().StringVar(&q.Address, "address", "", "match this sender or recipient address or domain")
	c.Flags().StringVar(&q.For, "for", "1h", "stop after this time (at most 24h)")
	c.Flags().IntVar(&q.Sessions, "count", 0, "stop after this many sessions have ended")
	return c
}

func runTrace(ctx context.Context, a *cli.App, q wire.TraceQuery) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	matched := false
	for l, err := range cl.Trace(ctx, q) {
		if ctx.Err() != nil { // Ctrl-C is the normal way to stop
			break
		}
		if err == nil {
			err = printTraceLine(a, &l)
		}
		if err != nil {
			return err
		}
		matched = matched || l.Session != 0
	}
	if !matched {
		return a.NoMatch("no matching sessions")
	}
	return nil
}

func printTraceLine(a *cli.App, l *wire.TraceLine) error {
	if a.JSON() {
		if err := a.PrintJSON(l); err != nil {
			return err
		}
		return a.Out.Flush()
	}
	source := l.Node
	if l.Session != 0 {
		source = fmt.Sprintf("%s/%d", l.Node, l.Session)
	}
	a.Printf("%s %s %s %s\n", l.At.Local().Format("15:04:05.000"), output.Sanitize(source), l.Mark(), output.Sanitize(l.Text))
	return a.Out.Flush()
}
