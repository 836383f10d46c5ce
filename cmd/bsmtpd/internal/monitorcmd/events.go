package monitorcmd

import (
	"cmp"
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

const (
	longPollTimeout  = 25 * time.Second // how long the server may hold one request
	followRetryDelay = 2 * time.Second  // delay after a request fails because the server is unavailable or rate-limiting
)

// EventsCommand returns "bsmtpd events".
func EventsCommand(a *cli.App) *cobra.Command {
	var q client.EventQuery
	var follow, all bool
	var feed feedFlags
	c := &cobra.Command{
		Use:   "events LOGIN",
		Short: "Read, enable or disable an account's event feed",
		Long: `List an account's events, oldest first: accepted, rejected, delivered and bounced mail,
logins and status changes. To continue where you left off, pass the last event ID to
--after. The IDs are valid on every node.

Events are recorded only after you enable them for the account with --on or add a webhook.
An event of type "gap" marks where events are missing, for example because they expired
before you read them or because recording was paused.`,
		Example: `  bsmtpd events jansen --on
  bsmtpd events jansen --last 20 --follow
  bsmtpd events jansen --after "$(cat cursor)" --type delivered,bounced -o json
  bsmtpd events --all --on`,
		Args: func(c *cobra.Command, args []string) error {
			if all {
				return cli.ExactArgs()(c, args)
			}
			return cli.ExactArgs("LOGIN")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			q.Types = apiEventTypes(q.Types)
			switch hasReadFlags := follow || q.After != "" || q.Last != 0 || q.Types != nil; {
			case feed.count() > 1, hasReadFlags && (all || feed.count() > 0):
				return cli.Usagef("--on, --off, --pause and --resume are mutually exclusive, and neither they nor --all can be combined with flags that read events")
			case !all && (feed.pause || feed.resume):
				return cli.Usagef("--pause and --resume apply to all accounts; use --all instead of %s", args[0])
			case q.After != "" && q.Last != 0, q.Last < 0:
				return cli.Usagef("use either --after CURSOR or --last with a positive number")
			case follow && a.CSV():
				return cli.Usagef("--follow does not support CSV output; use -o json")
			case all:
				cl, err := a.Client()
				if err != nil {
					return err
				}
				return updateFeed(c.Context(), a, cl, "", feed)
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			if feed.count() > 0 {
				return updateFeed(c.Context(), a, cl, login, feed)
			}
			return readEvents(c.Context(), a, cl, login, q, follow)
		},
	}
	f := c.Flags()
	f.StringVar(&q.After, "after", "", `start after this event ID, or "now" for new events only`)
	f.IntVar(&q.Last, "last", 0, "start with the last N events")
	f.StringSliceVar(&q.Types, "type", nil, "filter by event type, such as accepted, delivered, rejected, bounced, quarantined, login or status (in the output, rejected is \"refused\" and bounced is \"returned\")")
	f.BoolVarP(&follow, "follow", "f", false, "keep printing new events until interrupted")
	f.BoolVar(&feed.on, "on", false, "enable the event feed")
	f.BoolVar(&feed.off, "off", false, "disable the event feed")
	f.BoolVar(&all, "all", false, "apply to all current and future accounts instead of LOGIN")
	f.BoolVar(&feed.pause, "pause", false, "pause all feeds and webhooks until --resume (requires --all)")
	f.BoolVar(&feed.resume, "resume", false, "resume all feeds and webhooks (requires --all)")
	return c
}

// feedFlags holds the flags that change the state of event feeds.
type feedFlags struct{ on, off, pause, resume bool }

func (f feedFlags) count() (n int) {
	for _, set := range []bool{f.on, f.off, f.pause, f.resume} {
		if set {
			n++
		}
	}
	return n
}

// updateFeed applies the requested change, if any, and prints the state of the feed. An empty login means all
// accounts.
func updateFeed(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, feed feedFlags) (err error) {
	var f wire.Feed
	switch {
	case feed.on || feed.off:
		f, err = cl.SetFeed(ctx, login, feed.on)
	case feed.pause || feed.resume:
		f, err = cl.PauseFeeds(ctx, feed.pause)
	default:
		f, err = cl.Feed(ctx, login)
	}
	switch {
	case err != nil:
		return err
	case f.Paused:
		return a.PrintResult(f, "events and webhooks are paused until all nodes run this build and any manual pause is ended with: bsmtpd events --all --resume")
	case f.All && login != "" && feed.off:
		return a.PrintResult(f, "events are still recorded for %s because they are enabled for all accounts; see \"bsmtpd events --all --off\"", login)
	case login == "" && f.On:
		return a.PrintResult(f, "events are enabled for all accounts")
	case login == "" && f.Used:
		return a.PrintResult(f, "events are enabled per account; at least one feed is or has been enabled")
	case login == "":
		return a.PrintResult(f, "no event feeds are enabled; customers can enable their own")
	case f.On:
		return a.PrintResult(f, "events are enabled for %s", login)
	}
	return a.PrintResult(f, "events are disabled for %s", login)
}

func readEvents(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, q client.EventQuery, follow bool) error {
	t := a.Table("TIME", "TYPE", a.Label("~DETAILS", "~WHAT"), "ID")
	q.Limit = 1000
	for count, disconnected := 0, false; ; {
		page, err := cl.Events(ctx, login, q)
		if kind := mail.KindOf(err); q.Wait > 0 && (kind == mail.Unavailable || kind == mail.Limit) { // the cursor stays valid during an outage
			if !disconnected && ctx.Err() == nil {
				a.Note("%v; retrying", err)
			}
			if disconnected = true; host.Sleep(ctx, followRetryDelay) != nil {
				return nil
			}
			continue
		}
		// the feed is disabled, and all its events have been read
		if disconnected = false; mail.KindOf(err) == mail.Conflict && count > 0 && !follow {
			return t.Flush()
		} else if err != nil {
			return err
		}
		for _, e := range page.Events {
			switch count++; {
			case a.JSON():
				err = a.PrintJSON(e)
			case follow: // a table would buffer rows to compute its column widths
				_, err = fmt.Fprintf(a.Out, "%s  %-11s  %s  %s\n", output.Timestamp(e.Timestamp), output.Sanitize(e.Type), output.Sanitize(formatEvent(&e)), output.Sanitize(e.ID))
			default:
				t.Row(output.Timestamp(e.Timestamp), e.Type, formatEvent(&e), e.ID)
			}
			if err != nil {
				return err
			}
		}
		switch q.After = page.Next; {
		case page.More:
		case follow:
			q.Wait = longPollTimeout
			if err := a.Out.Flush(); err != nil {
				return err
			}
		case count == 0 && !a.JSON():
			a.Note("no events for %s yet; to continue from this point, use --after %s", login, output.Sanitize(page.Next))
			fallthrough
		default:
			return t.Flush()
		}
	}
}

// gapDescriptions maps the state of a gap event to the reason why events are missing.
var gapDescriptions = map[string]string{
	"dropped":  "events were dropped because they exceeded the age or count limit",
	"restored": "the server was restored from a backup that predates the last events you read",
	"paused":   "event recording was paused",
}

// formatEvent describes an event in one line.
func formatEvent(e *wire.Event) string {
	d := &e.Data
	var parts []string
	add := func(prefix, text string) {
		if text != "" {
			parts = append(parts, prefix+text)
		}
	}
	if d.Times > 0 {
		add("", fmt.Sprintf("%d ×", d.Times))
	}
	if e.Type == "gap" {
		add("", cmp.Or(gapDescriptions[d.State], d.State))
		return strings.Join(parts, " ")
	}
	add("", d.Message)
	add("from ", cmp.Or(d.Sender, d.Client))
	add("to ", strings.Join(d.Recipients, ", "))
	add("by ", d.By)
	add("", strings.TrimSpace(d.Of+" "+d.Name))
	add("is ", d.State)
	add("until ", output.Timestamp(d.Until))
	add("outage began ", output.Timestamp(d.Since))
	if d.Waiting > 0 {
		add("with ", output.Plural(d.Waiting, "message")+" waiting")
	}
	if reason := cmp.Or(d.Reason, d.Reply); reason != "" {
		return strings.Join(parts, " ") + ": " + reason
	}
	return strings.Join(parts, " ")
}

// apiEventTypes replaces the aliases among the values of --type with the API's names, in place, and returns types.
func apiEventTypes(types []string) []string {
	for i, name := range types {
		if name == "bounced" || name == "rejected" {
			types[i] = cli.APIState(name)
		}
	}
	return types
}
