package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
)

func traceCommand(a *app) *cobra.Command {
	var q wire.TraceQuery
	c := &cobra.Command{
		Use:   "trace",
		Short: "show SMTP sessions as they happen, for a client, an account or an address",
		Long: `Show SMTP sessions as they happen: those at the edge and the relay, pushes, and deliveries to
the world, on all nodes, also inside TLS. Where several of --client, --account and --address are
given, all must hold. A session that turns out to be one of these at its login, sender or
recipient is shown from its beginning.

Each line has the time, the node and the session's number. "C:" is said by the SMTP client (in a
push that is this server), "S:" by the SMTP server. Logins, lines that are no known command, and
the words of the replies to those are left out; of a message only its size is shown. Mail never
waits for a trace: what is not read in time is dropped, and counted.

It ends by Ctrl-C, --for or --count. Exit code 3: there was no such session.`,
		Example: `  bsmtpd trace --account jansen
  bsmtpd trace --client 192.0.2.0/24 --count 1
  bsmtpd trace --address info@jansen.example --for 10m -o json`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			switch {
			case q.Client+q.Account+q.Address == "":
				return usagef("say whose sessions are to be shown: --client, --account or --address")
			case q.Sessions < 0:
				return usagef("--count %d: use 1 or more", q.Sessions)
			case a.csv():
				return usagef("-o csv: a trace is no table; use json")
			}
			return a.trace(c.Context(), q)
		},
	}
	c.Flags().StringVar(&q.Client, "client", "", "IP address or network of the other side: who connects, or the server that mail goes to")
	c.Flags().StringVar(&q.Account, "account", "", "login of a customer who sends, logs in, or gets mail")
	c.Flags().StringVar(&q.Address, "address", "", "a sender or a recipient, or the domain of one")
	c.Flags().StringVar(&q.For, "for", "1h", "end after this time, 24h at most")
	c.Flags().IntVar(&q.Sessions, "count", 0, "end when so many sessions have")
	return c
}

func (a *app) trace(ctx context.Context, q wire.TraceQuery) error {
	cl, err := a.client()
	if err != nil {
		return err
	}
	seen := false
	for l, err := range cl.Trace(ctx, q) {
		if ctx.Err() != nil { // Ctrl-C is how it usually ends
			break
		}
		if err == nil {
			err = a.traceLine(&l)
		}
		if err != nil {
			return err
		}
		seen = seen || l.Session != 0
	}
	if !seen {
		return a.nothing("there was no such session")
	}
	return nil
}

func (a *app) traceLine(l *wire.TraceLine) error {
	if a.json() {
		if err := a.line(l); err != nil {
			return err
		}
		return a.out.Flush()
	}
	who := l.Node
	if l.Session != 0 {
		who = fmt.Sprintf("%s/%d", l.Node, l.Session)
	}
	fmt.Fprintf(a.out, "%s %s %s %s\n", l.At.Local().Format("15:04:05.000"), harmless(who), l.Mark(), harmless(l.Text))
	return a.out.Flush()
}
