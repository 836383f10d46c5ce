package monitorcmd

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// WebhookCommand returns "bsmtpd webhook".
func WebhookCommand(a *cli.App) *cobra.Command {
	return cli.Group("webhook", "Manage webhooks for account events", `A webhook receives an account's events over HTTPS, in order and at least once, signed as
specified at standardwebhooks.com. Failed deliveries are retried for 28 hours. After that,
the customer is notified and the webhook is disabled until it is resumed. See
doc/reference/api.md.`,
		webhookAdd(a), webhookList(a), webhookShow(a), webhookTest(a), webhookRotate(a), webhookResume(a), webhookRemove(a))
}

// withWebhookArgs makes c parse the arguments LOGIN NUMBER and pass them to run.
func withWebhookArgs(a *cli.App, c *cobra.Command, run func(context.Context, *client.Client, mail.Login, int64) error) *cobra.Command {
	c.Args = cli.ExactArgs("LOGIN", "NUMBER")
	c.RunE = func(c *cobra.Command, args []string) error {
		number, err := strconv.ParseInt(args[1], 10, 64)
		if err != nil || number < 1 {
			return cli.Usagef("invalid webhook number %q; see \"bsmtpd webhook list LOGIN\"", args[1])
		}
		login, cl, err := a.AccountClient(args[0])
		if err != nil {
			return err
		}
		return run(c.Context(), cl, login, number)
	}
	return c
}

func webhookAdd(a *cli.App) *cobra.Command {
	var types []string
	c := &cobra.Command{
		Use:   "add LOGIN URL",
		Short: "Add a webhook for new events and show its signing secret once",
		Example: `  bsmtpd webhook add jansen https://jansen.example/mail-events
  bsmtpd webhook add jansen https://jansen.example/bounces --type bounced,rejected`,
		Args: cli.ExactArgs("LOGIN", "URL"),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			w, err := cl.AddWebhook(c.Context(), login, wire.AddWebhook{URL: args[1], Types: apiEventTypes(types)})
			if err != nil {
				return err
			}
			return a.PrintResult(w, "webhook %d added for %s: %s\nsigning secret (shown only once): %s\nto test it: bsmtpd webhook test %[2]s %[1]d", w.Number, login, formatEventTypes(w.Types), w.Secret)
		}),
	}
	c.Flags().StringSliceVar(&types, "type", nil, "send only these event types, such as accepted,delivered,rejected,bounced,quarantined,login,status (in payloads, rejected is \"refused\" and bounced is \"returned\")")
	return c
}

func formatEventTypes(types []string) string { return cmp.Or(strings.Join(types, ", "), "all events") }

// formatWebhookResponse returns the HTTP status and response text of a webhook delivery, or its error if there was
// no response.
func formatWebhookResponse(c wire.WebhookDelivery) string {
	if c.Status == 0 {
		return c.Words
	}
	return strings.TrimSpace(fmt.Sprintf("%d %s", c.Status, c.Words))
}

func webhookList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list [LOGIN]",
		Short:   "List the webhooks of one account or all accounts",
		Example: "  bsmtpd webhook list\n  bsmtpd webhook list jansen",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) (err error) {
			var login mail.Login
			if len(args) > 0 {
				if login, err = cli.ParseLogin(args[0]); err != nil {
					return err
				}
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			list := cli.List[wire.Webhook]{
				Columns: []string{
					"ACCOUNT", "NUMBER", "STATE", a.Label("PENDING", "BEHIND"), "~URL",
					a.Label("~LAST RESPONSE", "~LAST ANSWER"),
				},
				Row: func(t *output.Table, w wire.Webhook) {
					last := ""
					if len(w.Calls) > 0 {
						last = formatWebhookResponse(w.Calls[0])
					}
					t.Row(string(w.Account), fmt.Sprint(w.Number), w.State, fmt.Sprint(w.Behind), w.URL, last)
				},
				Empty:        "no webhooks; add one with \"bsmtpd webhook add LOGIN URL\"",
				FlushOnError: true,
			}
			return list.Print(a, cl.Webhooks(c.Context(), login))
		},
	}
}

func webhookShow(a *cli.App) *cobra.Command {
	c := &cobra.Command{Use: "show LOGIN NUMBER", Short: "Show a webhook's status and its last 50 deliveries", Example: "  bsmtpd webhook show jansen 1"}
	return withWebhookArgs(a, c, func(ctx context.Context, cl *client.Client, login mail.Login, number int64) error {
		w, err := cl.Webhook(ctx, login, number)
		if err != nil {
			return err
		}
		if a.JSON() {
			return a.PrintJSON(w)
		}
		if !a.CSV() {
			a.Printf("url      %s\nevents   %s\nstate    %s\npending  %d\n", output.Sanitize(w.URL), output.Sanitize(formatEventTypes(w.Types)), webhookState(&w), w.Behind)
			if !w.OldUntil.IsZero() {
				a.Printf("secret   the old secret remains valid until %s\n", output.Timestamp(w.OldUntil))
			}
			if len(w.Calls) == 0 {
				return nil
			}
			a.Println()
		}
		t := a.Table("TIME", "TYPE", "MS", a.Label("~RESPONSE", "~ANSWER"), "BY", "EVENT")
		for _, attempt := range w.Calls {
			t.Row(output.Timestamp(attempt.Time), attempt.Type, fmt.Sprint(attempt.Millis), formatWebhookResponse(attempt), attempt.By, attempt.Event)
		}
		return t.Flush()
	})
}

func webhookState(w *wire.Webhook) string {
	resume := fmt.Sprintf("; to resume: bsmtpd webhook resume %s %d", w.Account, w.Number)
	switch w.State {
	case "failing":
		return fmt.Sprintf("failing since %s; attempt %d is due at %s", output.Timestamp(w.Failing), w.Failures+1, output.Timestamp(w.NextTry))
	case "given-up":
		return "disabled, failing since " + output.Timestamp(w.Failing) + resume
	case "gone":
		return "disabled, the endpoint returned 410 Gone" + resume
	}
	return output.Sanitize(w.State)
}

func webhookTest(a *cli.App) *cobra.Command {
	var event string
	c := &cobra.Command{
		Use:     "test LOGIN NUMBER",
		Short:   "Send a test event to a webhook, or resend an event",
		Example: "  bsmtpd webhook test jansen 1\n  bsmtpd webhook test jansen 1 --event ev_…",
	}
	c.Flags().StringVar(&event, "event", "", "ID of the event to resend")
	return withWebhookArgs(a, c, func(ctx context.Context, cl *client.Client, login mail.Login, number int64) error {
		attempt, err := cl.TestWebhook(ctx, login, number, event)
		if err != nil {
			return err
		}
		if attempt.Taken {
			return a.PrintResult(attempt, "delivered: HTTP %d in %d ms", attempt.Status, attempt.Millis)
		}
		if a.JSON() {
			err = a.PrintJSON(attempt)
		}
		reason := output.Sanitize(formatWebhookResponse(attempt))
		switch attempt.Cause {
		case wire.WebhookAddressBlocked:
			reason += "; the operator can allow it in events.networks"
		case wire.WebhookUnknownCA:
			reason += "; the operator can add the CA to events.ca_file"
		}
		return cmp.Or(err, fmt.Errorf("webhook delivery failed: %s", reason))
	})
}

func webhookRotate(a *cli.App) *cobra.Command {
	var overlap string
	c := &cobra.Command{
		Use:     "rotate LOGIN NUMBER",
		Short:   "Rotate the signing secret; by default the old one stays valid for a day",
		Example: "  bsmtpd webhook rotate jansen 1\n  bsmtpd webhook rotate jansen 1 --overlap 0",
	}
	c.Flags().StringVar(&overlap, "overlap", "24h", "how long to keep signing with the old secret too (at most 30d)")
	return withWebhookArgs(a, c, func(ctx context.Context, cl *client.Client, login mail.Login, number int64) error {
		w, err := cl.RotateWebhook(ctx, login, number, overlap)
		if err != nil {
			return err
		}
		oldStatus := "is no longer valid"
		if !w.OldUntil.IsZero() {
			oldStatus = "remains valid until " + output.Timestamp(w.OldUntil)
		}
		return a.PrintResult(w, "new signing secret (shown only once): %s\nthe old secret %s", w.Secret, oldStatus)
	})
}

func webhookResume(a *cli.App) *cobra.Command {
	var req wire.ResumeWebhook
	c := &cobra.Command{
		Use:   "resume LOGIN NUMBER",
		Short: "Resume a webhook where it stopped",
		Example: `  bsmtpd webhook resume jansen 1
  bsmtpd webhook resume jansen 1 --url https://new.jansen.example/mail-events
  bsmtpd webhook resume jansen 1 --after now`,
	}
	c.Flags().StringVar(&req.URL, "url", "", "new endpoint URL")
	c.Flags().StringVar(&req.After, "after", "", `resume after the event with this ID, or "now" to skip all pending events`)
	return withWebhookArgs(a, c, func(ctx context.Context, cl *client.Client, login mail.Login, number int64) error {
		w, err := cl.ResumeWebhook(ctx, login, number, req)
		if err != nil {
			return err
		}
		return a.PrintResult(w, "webhook %d of %s resumed; pending events: %d", number, login, w.Behind)
	})
}

func webhookRemove(a *cli.App) *cobra.Command {
	c := &cobra.Command{Use: "remove LOGIN NUMBER", Short: "Remove a webhook", Example: "  bsmtpd webhook remove jansen 1"}
	return withWebhookArgs(a, c, func(ctx context.Context, cl *client.Client, login mail.Login, number int64) error {
		if err := cl.RemoveWebhook(ctx, login, number); err != nil {
			return err
		}
		return a.PrintResult(map[string]any{"account": login, "removed": number}, "webhook %d of %s removed; events are still recorded until you run \"bsmtpd events %[2]s --off\"", number, login)
	})
}
