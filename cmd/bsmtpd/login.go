package main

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
	"bsmtpd/mail"
)

func loginCommand(a *app) *cobra.Command {
	return group("login", "Send login events and list online customers", "", loginSend(a), loginList(a))
}

// events are those that login send can tell.
var events = []string{"start", "stop", "interim"}

func loginSend(a *app) *cobra.Command {
	var ev wire.LoginEvent
	c := &cobra.Command{
		Use:   "send LOGIN",
		Short: "Send a login event, as RADIUS accounting would",
		Example: `  bsmtpd login send jansen --address 192.0.2.10
  bsmtpd login send jansen --event stop`,
		Args: exactly("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			var err error
			if ev.Login, err = parseLogin(args[0]); err != nil {
				return err
			}
			if !slices.Contains(events, ev.Event) {
				return usagef("--event %s: use %s", ev.Event, strings.Join(events, ", "))
			}
			if _, err := netip.ParseAddr(ev.Address); ev.Address != "" && err != nil {
				return usagef("--address %q is not an IP address", ev.Address)
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			r, err := cl.SendLogin(c.Context(), ev)
			if err != nil {
				return err
			}
			if r.Unknown {
				return mail.Fail(mail.NotFound, fmt.Sprintf("account %s does not exist", r.Login))
			}
			return a.say(r, "%s", loginText(&r))
		},
	}
	f := c.Flags()
	f.StringVar(&ev.Address, "address", "", "IP address assigned to the customer")
	f.StringVar(&ev.Event, "event", "start", "accounting event type: "+strings.Join(events, ", "))
	f.StringVar(&ev.NAS, "nas", "", "network access server (NAS)")
	f.StringVar(&ev.Session, "session", "", "session ID, used to ignore duplicate events")
	return c
}

// loginText says what an event led to.
func loginText(r *wire.LoginResult) string {
	text := fmt.Sprintf("%s is offline", r.Login)
	if r.Online {
		text = fmt.Sprintf("%s is online", r.Login)
	}
	text += fmt.Sprintf("; %s queued", plural(r.Queued, "message"))
	switch {
	case r.Duplicate:
		text += "; duplicate event"
	case r.Debounced:
		text += "; debounced because a login triggered delivery recently; the retry timer still applies"
	case r.Held:
		text += "; no delivery because the queue is on hold or suspended"
	case r.Busy != "":
		text += fmt.Sprintf("; node %s is already delivering this queue, and any remaining mail is retried right after", r.Busy)
	case r.Triggered:
		text += "; delivery started"
	}
	if r.Double != "" {
		text += "; duplicate login: " + doubleText(r.Double)
	}
	return text
}

func loginList(a *app) *cobra.Command {
	var online, double bool
	c := &cobra.Command{
		Use:   "list [LOGIN]",
		Short: "List current and past logins",
		Example: `  bsmtpd login list --online
  bsmtpd login list --duplicate`,
		Args: atMost("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			if len(args) == 1 {
				login, err := parseLogin(args[0])
				if err != nil {
					return err
				}
				p, err := cl.Login(c.Context(), login)
				if err != nil {
					return err
				}
				return a.showPresence(func(yield func(wire.Presence, error) bool) { yield(p, nil) })
			}
			return a.showPresence(cl.Logins(c.Context(), online, double, client.Page{}))
		},
	}
	c.Flags().BoolVar(&online, "online", false, "show only customers who are online")
	c.Flags().BoolVar(&double, "duplicate", false, "show only customers with a duplicate login: a second simultaneous session, or a login from an IP address other than their fixed ones")
	return c
}

// showPresence writes who is online.
func (a *app) showPresence(seq iter.Seq2[wire.Presence, error]) error {
	now := time.Now()
	t := a.table("LOGIN", "ONLINE", "SINCE", "LAST EVENT", "ADDRESS", a.label("DUPLICATE LOGIN", "DOUBLE LOGIN"))
	for p, err := range seq {
		if err != nil {
			return err
		}
		if a.json() {
			if err := a.line(p); err != nil {
				return err
			}
			continue
		}
		var addresses []string
		for _, s := range p.Sessions {
			if s.Online {
				addresses = append(addresses, s.Address)
			}
		}
		state := yesNo(p.Online)
		if p.Missed {
			state = a.label("no (Stop missed)", "until a Stop was missed")
		}
		t.row(string(p.Login), state, moment(p.Since), a.ago(now, p.Last), strings.Join(addresses, " "), doubleText(p.Double))
	}
	if t.count == 0 && !a.json() {
		a.note("no logins found")
	}
	return t.end()
}
