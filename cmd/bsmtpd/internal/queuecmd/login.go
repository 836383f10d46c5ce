package queuecmd

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// LoginCommand returns "bsmtpd login".
func LoginCommand(a *cli.App) *cobra.Command {
	return cli.Group("login", "Send login events and list online customers", "", loginSend(a), loginList(a))
}

// LoginEvents lists the valid values of --event for "bsmtpd login send".
var LoginEvents = []string{"start", "stop", "interim"}

func loginSend(a *cli.App) *cobra.Command {
	var ev wire.LoginEvent
	c := &cobra.Command{
		Use:   "send LOGIN",
		Short: "Send a login event, as RADIUS accounting would",
		Example: `  bsmtpd login send jansen --address 192.0.2.10
  bsmtpd login send jansen --event stop`,
		Args: cli.ExactArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			ev.Login = mail.Login(args[0]) // the server checks it, because a RADIUS name need not be a valid login
			if !slices.Contains(LoginEvents, ev.Event) {
				return cli.Usagef("--event %s: use %s", ev.Event, strings.Join(LoginEvents, ", "))
			}
			if _, err := netip.ParseAddr(ev.Address); ev.Address != "" && err != nil {
				return cli.Usagef("--address %q is not an IP address", ev.Address)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			r, err := cl.SendLogin(c.Context(), ev)
			if _, usageErr := cli.ParseLogin(args[0]); usageErr != nil && mail.KindOf(err) == mail.Invalid {
				return usageErr
			}
			if err != nil {
				return err
			}
			if r.Unknown {
				return mail.Failf(mail.NotFound, "account %s does not exist", r.Login)
			}
			return a.PrintResult(r, "%s", formatLoginResult(&r))
		},
	}
	f := c.Flags()
	f.StringVar(&ev.Address, "address", "", "IP address assigned to the customer")
	f.StringVar(&ev.Event, "event", "start", "accounting event type: "+strings.Join(LoginEvents, ", "))
	f.StringVar(&ev.NAS, "nas", "", "network access server (NAS)")
	f.StringVar(&ev.Session, "session", "", "session ID, used to ignore duplicate events")
	return c
}

// formatLoginResult describes the result of a login event.
func formatLoginResult(r *wire.LoginResult) string {
	text := fmt.Sprintf("%s is offline", r.Login)
	if r.Online {
		text = fmt.Sprintf("%s is online", r.Login)
	}
	text += fmt.Sprintf("; %s queued", output.Plural(r.Queued, "message"))
	switch {
	case r.Duplicate:
		text += "; duplicate event"
	case r.Debounced:
		text += "; debounced because a login triggered delivery recently; its retries continue"
	case r.Held:
		text += "; no delivery because the queue is on hold or suspended"
	case r.Busy != "":
		text += fmt.Sprintf("; node %s is already delivering this queue, and any remaining mail is retried right after", r.Busy)
	case r.Triggered:
		text += "; delivery started"
	}
	if r.Double != "" {
		text += "; duplicate login: " + formatDuplicateLogin(r.Double)
	}
	return text
}

func loginList(a *cli.App) *cobra.Command {
	var online, duplicate bool
	c := &cobra.Command{
		Use:   "list [LOGIN]",
		Short: "List current and past logins",
		Example: `  bsmtpd login list --online
  bsmtpd login list --duplicate`,
		Args: cli.OptionalArgs("LOGIN"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			if len(args) == 1 {
				login, err := cli.ParseLogin(args[0])
				if err != nil {
					return err
				}
				p, err := cl.Login(c.Context(), login)
				if err != nil {
					return err
				}
				return showPresence(a, func(yield func(wire.Presence, error) bool) { yield(p, nil) })
			}
			return showPresence(a, cl.Logins(c.Context(), online, duplicate, client.Page{}))
		}),
	}
	c.Flags().BoolVar(&online, "online", false, "show only customers who are online")
	c.Flags().BoolVar(&duplicate, "duplicate", false, "show only customers with a duplicate login: a second simultaneous session, or a login from an IP address other than their fixed ones")
	return c
}

// showPresence prints the online status of accounts.
func showPresence(a *cli.App, seq iter.Seq2[wire.Presence, error]) error {
	now := time.Now()
	list := cli.List[wire.Presence]{
		Columns: []string{
			"LOGIN", "ONLINE", "SINCE", "LAST EVENT", "ADDRESS", a.Label("DUPLICATE LOGIN", "DOUBLE LOGIN"),
		},
		Row: func(t *output.Table, p wire.Presence) {
			var addresses []string
			for _, s := range p.Sessions {
				if s.Online {
					addresses = append(addresses, s.Address)
				}
			}
			state := output.YesNo(p.Online)
			if p.Missed {
				state = a.Label("no (Stop missed)", "until a Stop was missed")
			}
			t.Row(string(p.Login), state, output.Timestamp(p.Since), a.Ago(now, p.Last), strings.Join(addresses, " "),
				formatDuplicateLogin(p.Double))
		},
		Empty: "no logins found",
	}
	return list.Print(a, seq)
}

// formatDuplicateLogin explains a wire.Presence.Double.
func formatDuplicateLogin(duplicate string) string {
	switch duplicate {
	case "session":
		return "the login has another active session"
	case "address":
		return "the address is not a fixed address of the account"
	}
	return duplicate
}
