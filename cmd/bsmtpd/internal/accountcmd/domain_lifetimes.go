package accountcmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

const lifetimesHelp = `By default, mail for a customer's server stays queued indefinitely and the sender is not
notified. --delay-after sets the message age at which the sender receives a single delay
warning. --max-age sets the queue lifetime, after which mail bounces. The lifetime does
not apply to mail that is on hold, suspended, marked as spam, quarantined or in a mailbox.
If queued mail is older than a new --max-age, the command shows how much and asks for
confirmation.`

// lifetimeFlags holds the flags for a domain's delay warning and queue lifetime.
type lifetimeFlags struct {
	delayAfter, maxAge string
	yes                bool
}

func (f *lifetimeFlags) addTo(c *cobra.Command) {
	c.Flags().StringVar(&f.delayAfter, "delay-after", "", "send one delay warning after this time in the queue: at least 1h, or none")
	c.Flags().StringVar(&f.maxAge, "max-age", "", "queue lifetime, after which mail bounces: at least 1d, or none")
	c.Flags().BoolVar(&f.yes, "yes", false, "do not ask before --max-age bounces queued mail or --account destroys keys or mirror copies")
}

// patch returns the specified changes, or nil if there are none.
func (f *lifetimeFlags) patch(c *cobra.Command) *wire.LifetimesPatch {
	var p wire.LifetimesPatch
	if c.Flags().Changed("delay-after") {
		p.DelayAfter = &f.delayAfter
	}
	if c.Flags().Changed("max-age") {
		p.MaxAge = &f.maxAge
	}
	if p == (wire.LifetimesPatch{}) {
		return nil
	}
	return &p
}

// setLifetimes sets a domain's delay warning and queue lifetime. It requires confirmation if queued mail would
// bounce. put is the result of the command's other changes, if any, which its last result reports too.
func setLifetimes(ctx context.Context, a *cli.App, cl *client.Client, name mail.Domain, p wire.LifetimesPatch, yes bool, put *wire.Put) error {
	p.DryRun = true
	preview, err := cl.SetLifetimes(ctx, name, p)
	if err != nil {
		return err
	}
	if preview.Returns > 0 {
		a.Note("mail older than %s will bounce if one more delivery attempt fails: %s for %s, %s", preview.MaxAge, output.Plural(preview.Returns, "message"), name, output.Size(preview.ReturnsBytes))
		switch {
		case yes:
		case !output.IsTerminal(a.In):
			return fmt.Errorf("queue lifetime and delay warning of %s not changed; add --yes to let this mail bounce", name)
		case !a.Confirm():
			return a.NoMatch("queue lifetime and delay warning of %s not changed", name)
		}
	}
	p.DryRun, p.Returns, p.Counted = false, preview.Returns, preview.Counted
	result, err := cl.SetLifetimes(ctx, name, p)
	if err != nil {
		return err
	}
	defer a.Warn(result.NoEffect)
	both := struct {
		*wire.Put
		wire.DomainLifetimes
		Modified bool   `json:"modified"`
		NoEffect string `json:"no_effect,omitempty"`
	}{put, result, result.Modified, result.NoEffect}
	if put != nil {
		both.Modified, both.NoEffect = put.Modified || result.Modified, strings.Trim(put.NoEffect+"; "+result.NoEffect, "; ")
	}
	return a.PrintResult(both, "domain %s %s: delay warning %s, queue lifetime %s", name, formatModified(both.Modified),
		cmp.Or(result.DelayAfter, "none"), cmp.Or(result.MaxAge, "none"))
}
