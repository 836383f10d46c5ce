package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const agesHelp = `Mail waits for the customer's server without an end, and its sender hears nothing of that.
With --delay-after he is told once that it is late; with --max-age it goes back to him. What
is held, suspended, marked as spam, in quarantine or in a mailbox never goes back. If mail that
waits is older than a new --max-age, you are told how much and asked.`

// agesFlags say how long a domain's mail waits.
type agesFlags struct {
	delayAfter, maxAge string
	yes                bool
}

func (f *agesFlags) addTo(c *cobra.Command) {
	c.Flags().StringVar(&f.delayAfter, "delay-after", "", "tell senders once when their mail has waited so long: 1h or more, or none")
	c.Flags().StringVar(&f.maxAge, "max-age", "", "return mail that has waited so long: 1d or more, or none")
	c.Flags().BoolVar(&f.yes, "yes", false, "do not ask before --max-age returns mail that waits now, or before --account destroys keys or mirror copies")
}

// patch is what was given; nil: nothing.
func (f *agesFlags) patch(c *cobra.Command) *wire.AgesPatch {
	var p wire.AgesPatch
	if c.Flags().Changed("delay-after") {
		p.DelayAfter = &f.delayAfter
	}
	if c.Flags().Changed("max-age") {
		p.MaxAge = &f.maxAge
	}
	if p == (wire.AgesPatch{}) {
		return nil
	}
	return &p
}

// setAges asks before it returns mail.
func (a *app) setAges(ctx context.Context, cl *client.Client, name mail.Domain, p wire.AgesPatch, yes bool) error {
	p.DryRun = true
	would, err := cl.SetAges(ctx, name, p)
	if err != nil {
		return err
	}
	if would.Returns > 0 {
		a.note("older than %s, and to go back to the senders after one more attempt: %s for %s, %s", would.MaxAge, plural(would.Returns, "message"), name, size(would.ReturnsBytes))
		switch {
		case yes:
		case !isTerminal(a.in):
			return fmt.Errorf("the ages of %s are as before; if that mail is to go back, add --yes", name)
		case !a.sure():
			return a.nothing("the ages of %s are as before", name)
		}
	}
	p.DryRun, p.Returns, p.Counted = false, would.Returns, would.Counted
	is, err := cl.SetAges(ctx, name, p)
	if err != nil {
		return err
	}
	defer a.warnNoEffect(is.NoEffect)
	return a.say(is, "domain %s: delay after %s, max age %s", name, cmp.Or(is.DelayAfter, "none"), cmp.Or(is.MaxAge, "none"))
}
