package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

func mirrorCommand(a *app) *cobra.Command {
	return group("mirror", "encrypted copies of a domain's mail, to send it again (MailMirror)",
		`A mirror keeps a copy of each message for a domain, for a time that its customer chooses. Only his
password opens the copies: if it is forgotten, nobody can help.`, mirrorSet(a), mirrorSend(a), mirrorShow(a), mirrorList(a))
}

type mirrorFlags struct {
	wire.SetMirror
	ask, stdin, generate, off bool
}

func mirrorSet(a *app) *cobra.Command {
	var f mirrorFlags
	c := &cobra.Command{
		Use:   "set DOMAIN",
		Short: "switch a mirror on or off, or change its time or password",
		Long: `A mirror begins with a password, and keeps mail for two hours, which is free. Another time counts for
new mail only. A new password, or --off, destroys the key at once: earlier copies are lost, also
those in backups.`,
		Example: `  bsmtpd mirror set jansen.example --keep 3d --generate
  bsmtpd mirror set jansen.example --keep 7d
  bsmtpd mirror set jansen.example --password --destroy
  bsmtpd mirror set jansen.example --off --destroy`,
		Args: exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			if f.off && (f.Keep != "" || f.ask || f.stdin || f.generate) || f.generate && (f.ask || f.stdin) {
				return usagef("say one thing: --off, --generate, or a password of your own")
			}
			name, cl, err := a.domain(args[0])
			if err != nil {
				return err
			}
			return a.setMirror(c.Context(), cl, name, &f)
		},
	}
	s := c.Flags()
	s.StringVar(&f.Keep, "keep", "", "for how long new mail is kept: 2h, 3d (default: as it is)")
	s.BoolVar(&f.ask, "password", false, "ask for a new password")
	s.BoolVar(&f.stdin, "stdin", false, "read a new password from standard input")
	s.BoolVar(&f.generate, "generate", false, "make a new password up, and show it once")
	s.BoolVar(&f.off, "off", false, "switch it off")
	s.BoolVar(&f.Destroy, "destroy", false, "yes: the copies that are there go for good")
	return c
}

func (a *app) setMirror(ctx context.Context, cl *client.Client, name mail.Domain, f *mirrorFlags) error {
	was, err := cl.Mirror(ctx, name)
	if err != nil && mail.KindOf(err) != mail.Broken { // a new password mends that
		return err
	}
	switch {
	case f.off:
	case f.generate && was.Offer == nil:
		return err
	case f.generate:
		f.Password = was.Offer.Password
	case f.ask || f.stdin || was.State == wire.MirrorOff:
		if f.Password, err = a.askSecret("new password of the mirror of "+string(name), f.stdin); err != nil {
			return err
		}
	case f.Keep == "":
		return usagef("say what is to change: --keep, --password, --generate or --off")
	}
	var is wire.Mirror
	if f.off {
		is, err = cl.RemoveMirror(ctx, name, f.Destroy)
	} else {
		is, err = cl.SetMirror(ctx, name, f.SetMirror)
	}
	if err != nil {
		return err
	}
	is = confirmed(ctx, cl, is)
	if len(is.Unconfirmed) > 0 {
		a.note("%s", unconfirmed(&is))
	}
	out := struct {
		wire.Mirror
		Password string `json:"password,omitempty"`
	}{Mirror: is}
	out.Offer = nil
	text := fmt.Sprintf("new mail for %s is kept for %s", name, keptAndPrice(&is))
	switch {
	case f.off:
		text = fmt.Sprintf("the mirror of %s is off, and its key destroyed", name)
	case is.State == wire.MirrorNoKey && !f.generate:
		text = fmt.Sprintf("the time of the mirror of %s is %s now, but it is %s", name, hours(is.KeepHours), noKey)
	case f.generate:
		out.Password = f.Password
		text += "\nits password is shown this once, and nobody can find it again: " + f.Password
	}
	return a.say(out, "%s", text)
}

// confirmTime is how long a command waits for all nodes to say that a key is gone.
const confirmTime = 3 * time.Second

// confirmed is the mirror when they have, or after that time.
func confirmed(ctx context.Context, cl *client.Client, m wire.Mirror) wire.Mirror {
	for began := time.Now(); len(m.Unconfirmed) > 0 && time.Since(began) < confirmTime && host.Sleep(ctx, 50*time.Millisecond) == nil; {
		if now, err := cl.Mirror(ctx, m.Domain); err == nil {
			m = now
		}
	}
	return m
}

func unconfirmed(m *wire.Mirror) string {
	if len(m.Unconfirmed) == 0 {
		return ""
	}
	return "an earlier key may still be on " + strings.Join(m.Unconfirmed, ", ") + "; a node destroys it when it is back"
}

// hours is a time as --keep takes it.
func hours(n int64) string {
	if n%24 == 0 {
		return fmt.Sprintf("%dd", n/24)
	}
	return fmt.Sprintf("%dh", n)
}

func keptAndPrice(m *wire.Mirror) string {
	if m.PriceCents == 0 || m.Offer == nil {
		return hours(m.KeepHours) + ", for nothing"
	}
	return fmt.Sprintf("%s, for %s a month", hours(m.KeepHours), strings.TrimSpace(money(m.PriceCents)+" "+m.Offer.Currency))
}

func mirrorShow(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "show DOMAIN",
		Short:   "show a domain's mirror, and how far its mail is sent again",
		Example: "  bsmtpd mirror show jansen.example",
		Args:    exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			name, cl, err := a.domain(args[0])
			if err != nil {
				return err
			}
			m, err := cl.Mirror(c.Context(), name)
			if err != nil {
				return err
			}
			if a.json() {
				m.Offer = nil
				return a.line(m)
			}
			return a.showMirror(&m)
		},
	}
}

const noKey = "without its key: no node that answers has that, so mail gets no copies; if none is away, set a new password"

func (a *app) showMirror(m *wire.Mirror) error {
	now, p := time.Now(), a.sheet()
	p.line("domain", string(m.Domain))
	p.line("account", string(m.Account))
	if m.State == wire.MirrorNoKey {
		p.folded("mirror", noKey)
	} else {
		p.line("mirror", m.State)
	}
	if m.State != wire.MirrorOff {
		p.line("keeps", keptAndPrice(m))
		p.line("password set", since(now, m.Since))
		p.line("copies", fmt.Sprintf("%d, %s of %s", m.Copies, size(m.Bytes), size(m.Offer.Room)))
	}
	if !m.Oldest.IsZero() {
		p.line("oldest", since(now, m.Oldest))
	}
	if m.Missed > 0 {
		p.line("taken without", fmt.Sprintf("%d, the last %s", m.Missed, since(now, m.LastMissed)))
	}
	if !m.LockedUntil.IsZero() {
		p.line("locked", "until "+moment(m.LockedUntil)+", after too many wrong passwords")
	}
	if s := m.Sending; s != nil {
		p.line("asked for", since(now, s.Began))
		p.folded("sent again", sendingWords(s))
	}
	p.folded("not confirmed", unconfirmed(m))
	return p.end()
}

func mirrorList(a *app) *cobra.Command {
	var account string
	c := &cobra.Command{
		Use:     "list",
		Short:   "list the domains that have a mirror",
		Example: "  bsmtpd mirror list\n  bsmtpd mirror list --account jansen",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			login, cl, err := a.customer(account)
			if err != nil {
				return err
			}
			t, n := a.table("DOMAIN", "ACCOUNT", "STATE", ">KEEPS", ">COPIES", ">SIZE", ">MISSED"), 0
			for m, err := range cl.Mirrors(c.Context(), login) {
				if err != nil {
					return err
				}
				if n++; !a.json() {
					t.row(string(m.Domain), string(m.Account), m.State, hours(m.KeepHours), fmt.Sprint(m.Copies), size(m.Bytes), nonzero(m.Missed))
				} else if err := a.line(m); err != nil {
					return err
				}
			}
			if n == 0 && !a.json() {
				a.note("there is no mirror; begin with \"bsmtpd mirror set DOMAIN --generate\"")
			}
			return t.end()
		},
	}
	c.Flags().StringVar(&account, "account", "", "of this account alone")
	return c
}
