package queuecmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// MirrorCommand returns "bsmtpd mirror".
func MirrorCommand(a *cli.App) *cobra.Command {
	return cli.Group("mirror", "Keep encrypted copies of a domain's mail for resending (MailMirror)",
		`A mirror keeps an encrypted copy of each message for a domain, for a retention period that
the customer chooses. Only the customer's mirror password can decrypt the copies. A lost
password cannot be recovered.`, mirrorSet(a), mirrorSend(a), mirrorShow(a), mirrorList(a))
}

// mirrorFlags holds the flags of "bsmtpd mirror set".
type mirrorFlags struct {
	wire.SetMirror
	prompt, stdin, generate, off bool
}

func mirrorSet(a *cli.App) *cobra.Command {
	var f mirrorFlags
	c := &cobra.Command{
		Use:   "set DOMAIN",
		Short: "Enable or disable a mirror, or change its retention or password",
		Long: `Set a password to start keeping encrypted copies of a domain's mail. By default, copies
are kept for two hours, at no charge to the customer. Changing --keep affects new mail
only. Setting a new password or using --off destroys the decryption key immediately, so
all existing copies are lost, including those in backups.`,
		Example: `  bsmtpd mirror set jansen.example --keep 3d --generate
  bsmtpd mirror set jansen.example --keep 7d
  bsmtpd mirror set jansen.example --password --destroy
  bsmtpd mirror set jansen.example --off --destroy`,
		Args: cli.ExactArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			if f.off && (f.Keep != "" || f.prompt || f.stdin || f.generate) || f.generate && (f.prompt || f.stdin) {
				return cli.Usagef("--off cannot be combined with other changes, nor --generate with --password or --stdin")
			}
			name, cl, err := a.DomainClient(args[0])
			if err != nil {
				return err
			}
			return setMirror(c.Context(), a, cl, name, &f)
		},
	}
	s := c.Flags()
	s.StringVar(&f.Keep, "keep", "", "retention period for new mail, such as 2h or 3d (default: unchanged)")
	s.BoolVar(&f.prompt, "password", false, "prompt for a new password")
	s.BoolVar(&f.stdin, "stdin", false, "read a new password from standard input")
	s.BoolVar(&f.generate, "generate", false, "generate a new password and show it once")
	s.BoolVar(&f.off, "off", false, "disable the mirror")
	s.BoolVar(&f.Destroy, "destroy", false, "confirm that existing copies are permanently destroyed")
	return c
}

func setMirror(ctx context.Context, a *cli.App, cl *client.Client, name mail.Domain, f *mirrorFlags) error {
	prev, err := cl.Mirror(ctx, name)
	if err != nil && mail.KindOf(err) != mail.Broken { // a new password repairs a damaged mirror
		return err
	}
	switch {
	case f.off:
	case f.generate && prev.Offer == nil:
		return err
	case f.generate:
		f.Password = prev.Offer.Password
	case f.prompt || f.stdin || prev.State == wire.MirrorOff:
		if f.Password, err = a.PromptNewPassword("new mirror password for "+string(name), f.stdin); err != nil {
			return err
		}
	case f.Keep == "":
		return cli.Usagef("nothing to change; use --keep, --password, --generate or --off")
	}
	var updated wire.Mirror
	if f.off {
		updated, err = cl.RemoveMirror(ctx, name, f.Destroy)
	} else {
		updated, err = cl.SetMirror(ctx, name, f.SetMirror)
	}
	if err != nil {
		return err
	}
	updated = waitForKeyDestruction(ctx, cl, updated)
	if len(updated.Unconfirmed) > 0 {
		a.Note("%s", oldKeyWarning(&updated))
	}
	out := struct {
		wire.Mirror
		Password string `json:"password,omitempty"`
	}{Mirror: updated}
	out.Offer = nil
	text := fmt.Sprintf("new mail for %s is kept for %s", name, formatRetentionAndPrice(&updated))
	switch {
	case f.off:
		text = fmt.Sprintf("mirror for %s disabled and its key destroyed", name)
	case updated.State == wire.MirrorNoKey && !f.generate:
		text = fmt.Sprintf("retention for %s is now %s, but the mirror is %s", name, output.Hours(updated.KeepHours), noKeyStatus)
	case f.generate:
		out.Password = f.Password
		text += "\nmirror password (shown only once, cannot be recovered): " + f.Password
	}
	return a.PrintResult(out, "%s", text)
}

// keyDestructionTimeout is how long a command waits for all nodes to confirm that they have destroyed an old key.
const keyDestructionTimeout = 3 * time.Second

// waitForKeyDestruction polls until all nodes have confirmed the destruction of old keys, or keyDestructionTimeout
// has passed. It returns the latest state of the mirror.
func waitForKeyDestruction(ctx context.Context, cl *client.Client, m wire.Mirror) wire.Mirror {
	for start := time.Now(); len(m.Unconfirmed) > 0 && time.Since(start) < keyDestructionTimeout && host.Sleep(ctx, 50*time.Millisecond) == nil; {
		if current, err := cl.Mirror(ctx, m.Domain); err == nil {
			m = current
		}
	}
	return m
}

func oldKeyWarning(m *wire.Mirror) string {
	if len(m.Unconfirmed) == 0 {
		return ""
	}
	return "an old key may remain on " + strings.Join(m.Unconfirmed, ", ") + "; each node destroys it when it reconnects"
}

func formatRetentionAndPrice(m *wire.Mirror) string {
	if m.PriceCents == 0 || m.Offer == nil {
		return output.Hours(m.KeepHours) + ", free of charge"
	}
	return fmt.Sprintf("%s, at %s per month", output.Hours(m.KeepHours), strings.TrimSpace(output.Money(m.PriceCents)+" "+m.Offer.Currency))
}

func mirrorShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "show DOMAIN",
		Short:   "Show a domain's mirror and the progress of resending",
		Example: "  bsmtpd mirror show jansen.example",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, name mail.Domain) error {
			m, err := cl.Mirror(c.Context(), name)
			if err != nil {
				return err
			}
			if a.JSON() {
				m.Offer = nil
				return a.PrintJSON(m)
			}
			return showMirror(a, &m)
		}),
	}
}

const noKeyStatus = "not copying mail, because no reachable node has its key; if all nodes are up, set a new password"

func showMirror(a *cli.App, m *wire.Mirror) error {
	now, p := time.Now(), a.Sheet()
	p.Line("domain", string(m.Domain))
	p.Line("account", string(m.Account))
	if m.State == wire.MirrorNoKey {
		p.WrappedLine("mirror", noKeyStatus)
	} else {
		p.Line("mirror", m.State)
	}
	if m.State != wire.MirrorOff {
		p.Line(p.Label("retention", "keeps"), formatRetentionAndPrice(m))
		p.Line("password set", output.Since(now, m.Since))
		p.Line("copies", fmt.Sprintf("%d, %s of %s", m.Copies, output.Size(m.Bytes), output.Size(m.Offer.Room)))
	}
	if !m.Oldest.IsZero() {
		p.Line("oldest", output.Since(now, m.Oldest))
	}
	if m.Missed > 0 {
		p.Line(p.Label("not mirrored", "taken without"), fmt.Sprintf("%d, most recently %s", m.Missed, output.Since(now, m.LastMissed)))
	}
	if !m.LockedUntil.IsZero() {
		p.Line("locked", "until "+output.Timestamp(m.LockedUntil)+", after too many wrong passwords")
	}
	if s := m.Sending; s != nil {
		p.Line(p.Label("resend started", "asked for"), output.Since(now, s.Began))
		p.WrappedLine(p.Label("resend progress", "sent again"), formatResendProgress(s))
	}
	p.WrappedLine(p.Label("old key", "not confirmed"), oldKeyWarning(m))
	return p.Flush()
}

func mirrorList(a *cli.App) *cobra.Command {
	var account string
	c := &cobra.Command{
		Use:     "list",
		Short:   "List mirrored domains",
		Example: "  bsmtpd mirror list\n  bsmtpd mirror list --account jansen",
		Args:    cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			login, cl, err := a.AccountClient(account)
			if err != nil {
				return err
			}
			list := cli.List[wire.Mirror]{
				Columns: []string{
					"DOMAIN", "ACCOUNT", "STATE", a.Label(">RETENTION", ">KEEPS"), ">COPIES", ">SIZE", ">MISSED",
				},
				Row: func(t *output.Table, m wire.Mirror) {
					t.Row(string(m.Domain), string(m.Account), m.State, output.Hours(m.KeepHours), fmt.Sprint(m.Copies),
						output.Size(m.Bytes), output.Nonzero(m.Missed))
				},
				Empty: "no mirrors; create one with \"bsmtpd mirror set DOMAIN --generate\"",
			}
			return list.Print(a, cl.Mirrors(c.Context(), login))
		},
	}
	c.Flags().StringVar(&account, "account", "", "show only this account")
	return c
}
