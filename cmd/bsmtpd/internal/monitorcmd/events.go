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
	followWait  = 25 * time.Second // of one call
	followPause = 2 * time.Second  // after one that found no node
)

// EventsCommand returns "bsmtpd events".
func EventsCommand(a *cli.App) *cobra.Command {
	var q client.EventQuery
	var follow, all bool
	var turn feedSwitch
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
			switch reads := follow || q.After != "" || q.Last != 0 || q.Types != nil; {
			case turn.count() > 1, reads && (all || turn.count() > 0):
				return cli.Usagef("--on, --off, --pause and --resume are mutually exclusive, and neither they nor --all can be combined with flags that read events")
			case !all && (turn.pause || turn.resume):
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
				return switchFeed(c.Context(), a, cl, "", turn)
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			if turn.count() > 0 {
				return switchFeed(c.Context(), a, cl, login, turn)
			}
			return readEvents(c.Context(), a, cl, login, q, follow)
		},
	}
	f := c.Flags()
	f.StringVar(&q.After, "after", "", `start after this event ID, or "now" for new events only`)
	f.IntVar(&q.Last, "last", 0, "start with the last N events")
	f.StringSliceVar(&q.Types, "type", nil, "filter by event type, such as accepted, delivered, rejected, bounced, quarantined, login or status (in the output, rejected is \"refused\" and bounced is \"returned\")")
	f.BoolVarP(&follow, "follow", "f", false, "keep printing new events until interrupted")
	f.BoolVar(&turn.on, "on", false, "enable the event feed")
	f.BoolVar(&turn.off, "off", false, "disable the event feed")
	f.BoolVar(&all, "all", false, "apply to all current and future accounts instead of LOGIN")
	f.BoolVar(&turn.pause, "pause", false, "pause all feeds and webhooks until --resume (requires --all)")
	f.BoolVar(&turn.resume, "resume", false, "resume all feeds and webhooks (requires --all)")
	return c
}

// feedSwitch is what the flags ask for.
type feedSwitch struct{ on, off, pause, resume bool }

func (s feedSwitch) count() (n int) {
	for _, set := range []bool{s.on, s.off, s.pause, s.resume} {
		if set {
			n++
		}
	}
	return n
}

// switchFeed tells how it is where nothing is asked for.
func switchFeed(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, turn feedSwitch) (err error) {
	var f wire.Feed
	switch {
	case turn.on || turn.off:
		f, err = cl.SetFeed(ctx, login, turn.on)
	case turn.pause || turn.resume:
		f, err = cl.PauseFeeds(ctx, turn.pause)
	default:
		f, err = cl.Feed(ctx, login)
	}
	switch {
	case err != nil:
		return err
	case f.Paused:
		return a.PrintResult(f, "events and webhooks are paused until all nodes run this build and any manual pause is ended with: bsmtpd events --all --resume")
	case f.All && login != "" && turn.off:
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
	for seen, lost := 0, false; ; {
		page, err := cl.Events(ctx, login, q)
		if kind := mail.KindOf(err); q.Wait > 0 && (kind == mail.Unavailable || kind == mail.Limit) { // the cursor is good when it is back
			if !lost && ctx.Err() == nil {
				a.Note("%v; retrying", err)
			}
			if lost = true; host.Sleep(ctx, followPause) != nil {
				return nil
			}
			continue
		}
		if lost = false; mail.KindOf(err) == mail.Conflict && seen > 0 && !follow { // it is off, and that was all
			return t.End()
		} else if err != nil {
			return err
		}
		for _, e := range page.Events {
			switch seen++; {
			case a.JSON():
				err = a.PrintJSON(e)
			case follow: // a table would wait for its longest line
				_, err = fmt.Fprintf(a.Out, "%s  %-11s  %s  %s\n", output.Timestamp(e.Timestamp), output.Sanitize(e.Type), output.Sanitize(eventWords(&e)), output.Sanitize(e.ID))
			default:
				t.Row(output.Timestamp(e.Timestamp), e.Type, eventWords(&e), e.ID)
			}
			if err != nil {
				return err
			}
		}
		switch q.After = page.Next; {
		case page.More:
		case follow:
			q.Wait = followWait
			if err := a.Out.Flush(); err != nil {
				return err
			}
		case seen == 0 && !a.JSON():
			a.Note("no events for %s yet; to continue from this point, use --after %s", login, output.Sanitize(page.Next))
			fallthrough
		default:
			return t.End()
		}
	}
}

// gapWords say why events are missing.
var gapWords = map[string]string{
	"dropped":  "events were dropped because they exceeded the age or count limit",
	"restored": "the server was restored from a backup that predates the last events you read",
	"paused":   "event recording was paused",
}

// eventWords is an event in a line for people.
func eventWords(e *wire.Event) string {
	d := &e.Data
	var words []string
	add := func(before, text string) {
		if text != "" {
			words = append(words, before+text)
		}
	}
	if d.Times > 0 {
		add("", fmt.Sprintf("%d ×", d.Times))
	}
	if e.Type == "gap" {
		add("", cmp.Or(gapWords[d.State], d.State))
		return strings.Join(words, " ")
	}
	add("", d.Message)
	add("from ", cmp.Or(d.Sender, d.Client))
	add("to ", strings.Join(d.Recipients, ", "))
	add("by ", d.By)
	add("", strings.TrimSpace(d.Of+" "+d.Name))
	add("is ", d.State)
	add("until ", output.Timestamp(d.Until))
	if why := cmp.Or(d.Reason, d.Reply); why != "" {
		return strings.Join(words, " ") + ": " + why
	}
	return strings.Join(words, " ")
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
