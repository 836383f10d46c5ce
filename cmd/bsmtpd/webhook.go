package main

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func webhookCommand(a *app) *cobra.Command {
	return group("webhook", "have an account's events sent to a URL", `A webhook gets each event of an account by https, in order and at least once, signed as
standardwebhooks.com says. What it does not take is tried for 28 hours; then its owner gets a
letter, and it waits to be resumed. doc/events.md tells how.`,
		webhookAdd(a), webhookList(a), webhookShow(a), webhookTest(a), webhookRotate(a), webhookResume(a), webhookRemove(a))
}

// aboutWebhook gives a command the arguments LOGIN NUMBER.
func aboutWebhook(a *app, c *cobra.Command, do func(context.Context, *client.Client, mail.Login, int64) error) *cobra.Command {
	c.Args = exactly("LOGIN", "NUMBER")
	c.RunE = func(c *cobra.Command, args []string) error {
		number, err := strconv.ParseInt(args[1], 10, 64)
		if err != nil || number < 1 {
			return usagef("%q is not the number of a webhook; \"bsmtpd webhook list LOGIN\" has them", args[1])
		}
		login, cl, err := a.customer(args[0])
		if err != nil {
			return err
		}
		return do(c.Context(), cl, login, number)
	}
	return c
}

func webhookAdd(a *app) *cobra.Command {
	var types []string
	c := &cobra.Command{
		Use:   "add LOGIN URL",
		Short: "send the events from now on there, and show the secret, once",
		Example: `  bsmtpd webhook add jansen https://jansen.example/mail-events
  bsmtpd webhook add jansen https://jansen.example/bounces --type returned,refused`,
		Args: exactly("LOGIN", "URL"),
		RunE: func(c *cobra.Command, args []string) error {
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			w, err := cl.AddWebhook(c.Context(), login, wire.AddWebhook{URL: args[1], Types: types})
			if err != nil {
				return err
			}
			return a.say(w, "webhook %d of %s gets %s\nits secret, which is not shown again: %s\ntry it: bsmtpd webhook test %[2]s %[1]d", w.Number, login, typeWords(w.Types), w.Secret)
		},
	}
	c.Flags().StringSliceVar(&types, "type", nil, "only these events, such as accepted,delivered,refused,returned,quarantined,login,status")
	return c
}

func typeWords(types []string) string { return cmp.Or(strings.Join(types, ", "), "all events") }

// callWords says how a call went.
func callWords(c wire.WebhookCall) string {
	if c.Status == 0 {
		return c.Words
	}
	return strings.TrimSpace(fmt.Sprintf("%d %s", c.Status, c.Words))
}

func webhookList(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "list [LOGIN]",
		Short:   "list the webhooks of an account, or of all",
		Example: "  bsmtpd webhook list\n  bsmtpd webhook list jansen",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) (err error) {
			var login mail.Login
			if len(args) > 0 {
				if login, err = parseLogin(args[0]); err != nil {
					return err
				}
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			t, n := a.table("ACCOUNT", "NUMBER", "STATE", "BEHIND", "~URL", "~LAST ANSWER"), 0
			for w, err := range cl.Webhooks(c.Context(), login) {
				if n++; err == nil && a.json() {
					err = a.line(w)
				} else if err == nil {
					last := ""
					if len(w.Calls) > 0 {
						last = callWords(w.Calls[0])
					}
					t.row(string(w.Account), fmt.Sprint(w.Number), w.State, fmt.Sprint(w.Behind), w.URL, last)
				}
				if err != nil {
					t.end()
					return err
				}
			}
			if n == 0 && !a.json() {
				a.note("there are no webhooks; begin with \"bsmtpd webhook add LOGIN URL\"")
			}
			return t.end()
		},
	}
}

func webhookShow(a *app) *cobra.Command {
	c := &cobra.Command{Use: "show LOGIN NUMBER", Short: "how a webhook is, and its last 50 calls", Example: "  bsmtpd webhook show jansen 1"}
	return aboutWebhook(a, c, func(ctx context.Context, cl *client.Client, login mail.Login, number int64) error {
		w, err := cl.Webhook(ctx, login, number)
		if err != nil {
			return err
		}
		if a.json() {
			return a.line(w)
		}
		if !a.csv() {
			fmt.Fprintf(a.out, "url     %s\ngets    %s\nstate   %s\nbehind  %d\n", harmless(w.URL), harmless(typeWords(w.Types)), webhookState(&w), w.Behind)
			if !w.OldUntil.IsZero() {
				fmt.Fprintf(a.out, "secret  the old one signs as well until %s\n", moment(w.OldUntil))
			}
			if len(w.Calls) == 0 {
				return nil
			}
			fmt.Fprintln(a.out)
		}
		t := a.table("TIME", "TYPE", "MS", "~ANSWER", "BY", "EVENT")
		for _, call := range w.Calls {
			t.row(moment(call.Time), call.Type, fmt.Sprint(call.Millis), callWords(call), call.By, call.Event)
		}
		return t.end()
	})
}

func webhookState(w *wire.Webhook) string {
	resume := fmt.Sprintf("; to go on: bsmtpd webhook resume %s %d", w.Account, w.Number)
	switch w.State {
	case "failing":
		return fmt.Sprintf("failing since %s; try %d is at %s", moment(w.Failing), w.Failures+1, moment(w.NextTry))
	case "given-up":
		return "given up, for it has taken nothing since " + moment(w.Failing) + resume
	case "gone":
		return "gone: it has answered 410" + resume
	}
	return harmless(w.State)
}

func webhookTest(a *app) *cobra.Command {
	var event string
	c := &cobra.Command{
		Use:     "test LOGIN NUMBER",
		Short:   "call a webhook now, with a test or once more with an event",
		Example: "  bsmtpd webhook test jansen 1\n  bsmtpd webhook test jansen 1 --event ev_…",
	}
	c.Flags().StringVar(&event, "event", "", "id of the event to send again")
	return aboutWebhook(a, c, func(ctx context.Context, cl *client.Client, login mail.Login, number int64) error {
		call, err := cl.TryWebhook(ctx, login, number, event)
		if err != nil {
			return err
		}
		if call.Taken {
			return a.say(call, "it was taken: %d after %d ms", call.Status, call.Millis)
		}
		if a.json() {
			err = a.line(call)
		}
		why := harmless(callWords(call))
		switch {
		case strings.Contains(why, "is not public"):
			why += "; the operator can allow it in events.networks"
		case strings.Contains(why, "unknown authority"):
			why += "; the operator can name that in events.ca_file"
		}
		return cmp.Or(err, fmt.Errorf("it was not taken: %s", why))
	})
}

func webhookRotate(a *app) *cobra.Command {
	var overlap string
	c := &cobra.Command{
		Use:     "rotate LOGIN NUMBER",
		Short:   "make a new secret and show it, once; the old one signs as well for a day",
		Example: "  bsmtpd webhook rotate jansen 1\n  bsmtpd webhook rotate jansen 1 --overlap 0",
	}
	c.Flags().StringVar(&overlap, "overlap", "24h", "how long the old secret signs as well, up to 30d")
	return aboutWebhook(a, c, func(ctx context.Context, cl *client.Client, login mail.Login, number int64) error {
		w, err := cl.RotateWebhook(ctx, login, number, overlap)
		if err != nil {
			return err
		}
		old := "no more"
		if !w.OldUntil.IsZero() {
			old = "as well until " + moment(w.OldUntil)
		}
		return a.say(w, "the new secret, which is not shown again: %s\nthe old one signs %s", w.Secret, old)
	})
}

func webhookResume(a *app) *cobra.Command {
	var how wire.ResumeWebhook
	c := &cobra.Command{
		Use:   "resume LOGIN NUMBER",
		Short: "call a webhook again at once, from where it was",
		Example: `  bsmtpd webhook resume jansen 1
  bsmtpd webhook resume jansen 1 --url https://new.jansen.example/mail-events
  bsmtpd webhook resume jansen 1 --after now`,
	}
	c.Flags().StringVar(&how.URL, "url", "", "it has moved there")
	c.Flags().StringVar(&how.After, "after", "", `go on after the event of this id instead; "now": leave out all that wait`)
	return aboutWebhook(a, c, func(ctx context.Context, cl *client.Client, login mail.Login, number int64) error {
		w, err := cl.ResumeWebhook(ctx, login, number, how)
		if err != nil {
			return err
		}
		return a.say(w, "webhook %d of %s is called again; events to go: %d", number, login, w.Behind)
	})
}

func webhookRemove(a *app) *cobra.Command {
	c := &cobra.Command{Use: "remove LOGIN NUMBER", Short: "call a webhook no more, and forget it", Example: "  bsmtpd webhook remove jansen 1"}
	return aboutWebhook(a, c, func(ctx context.Context, cl *client.Client, login mail.Login, number int64) error {
		if err := cl.RemoveWebhook(ctx, login, number); err != nil {
			return err
		}
		return a.say(map[string]any{"account": login, "removed": number}, "webhook %d of %s is removed; its events are still written, until \"bsmtpd events %[2]s --off\"", number, login)
	})
}
