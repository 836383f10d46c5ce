package main

import (
	"cmp"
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

const (
	followWait  = 25 * time.Second // of one call
	followPause = 2 * time.Second  // after one that found no node
)

func eventsCommand(a *app) *cobra.Command {
	var q client.EventQuery
	var follow, all bool
	var turn feedSwitch
	c := &cobra.Command{
		Use:   "events LOGIN",
		Short: "what has happened to an account, in order, for programs that read on",
		Long: `Lists the events of an account, the oldest first: mail that was accepted, refused, delivered or
returned, logins, changes of status. The id of each is the cursor to go on after, at any node.

Events are written from the moment that they are switched on: with --on, or by adding a webhook.
Where some are missing, one of type "gap" stands in their place.`,
		Example: `  bsmtpd events jansen --on
  bsmtpd events jansen --last 20 --follow
  bsmtpd events jansen --after "$(cat cursor)" --type delivered,returned -o json
  bsmtpd events --all --on`,
		Args: func(c *cobra.Command, args []string) error {
			if all {
				return exactly()(c, args)
			}
			return exactly("LOGIN")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			switch reads := follow || q.After != "" || q.Last != 0 || q.Types != nil; {
			case turn.count() > 1, reads && (all || turn.count() > 0):
				return usagef("--on, --off, --pause and --resume switch events, the other flags read those of one account: do one thing at a time")
			case !all && (turn.pause || turn.resume):
				return usagef("a pause is of all accounts: say --all instead of %s", args[0])
			case q.After != "" && q.Last != 0, q.Last < 0:
				return usagef("say where to begin with --after CURSOR, or with --last and a number above 0")
			case follow && a.csv():
				return usagef("--follow has no end, and a spreadsheet needs one; use -o json")
			case all:
				cl, err := a.client()
				if err != nil {
					return err
				}
				return a.switchFeed(c.Context(), cl, "", turn)
			}
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			if turn.count() > 0 {
				return a.switchFeed(c.Context(), cl, login, turn)
			}
			return a.readEvents(c.Context(), cl, login, q, follow)
		},
	}
	f := c.Flags()
	f.StringVar(&q.After, "after", "", `go on after the event of this id; "now": only new ones`)
	f.IntVar(&q.Last, "last", 0, "begin so many events before the end")
	f.StringSliceVar(&q.Types, "type", nil, "only these, such as accepted,delivered,refused,returned,quarantined,login,status")
	f.BoolVarP(&follow, "follow", "f", false, "wait for more, until Ctrl-C")
	f.BoolVar(&turn.on, "on", false, "write events from now on")
	f.BoolVar(&turn.off, "off", false, "write none any more")
	f.BoolVar(&all, "all", false, "instead of LOGIN: switch those of all accounts, new ones too")
	f.BoolVar(&turn.pause, "pause", false, "with --all: stop all feeds and webhooks until --resume")
	f.BoolVar(&turn.resume, "resume", false, "with --all: end that")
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
func (a *app) switchFeed(ctx context.Context, cl *client.Client, login mail.Login, turn feedSwitch) (err error) {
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
		return a.say(f, "no events are written and no webhooks called, until all nodes run this build and any pause is ended: bsmtpd events --all --resume")
	case f.All && login != "" && turn.off:
		return a.say(f, "events of %s are still written, for those of all accounts are; see \"bsmtpd events --all --off\"", login)
	case login == "" && f.On:
		return a.say(f, "events are written for all accounts")
	case login == "" && f.Used:
		return a.say(f, "events are written for those accounts only that have them switched on; some feed is on, or has been")
	case login == "":
		return a.say(f, "no feed is on; each customer can switch on his own")
	case f.On:
		return a.say(f, "events of %s are written", login)
	}
	return a.say(f, "events of %s are not written", login)
}

func (a *app) readEvents(ctx context.Context, cl *client.Client, login mail.Login, q client.EventQuery, follow bool) error {
	t := a.table("TIME", "TYPE", "~WHAT", "ID")
	q.Limit = 1000
	for seen, lost := 0, false; ; {
		page, err := cl.Events(ctx, login, q)
		if kind := mail.KindOf(err); q.Wait > 0 && (kind == mail.Unavailable || kind == mail.Limit) { // the cursor is good when it is back
			if !lost && ctx.Err() == nil {
				a.note("%v; trying on", err)
			}
			if lost = true; host.Sleep(ctx, followPause) != nil {
				return nil
			}
			continue
		}
		if lost = false; mail.KindOf(err) == mail.Conflict && seen > 0 && !follow { // it is off, and that was all
			return t.end()
		} else if err != nil {
			return err
		}
		for _, e := range page.Events {
			switch seen++; {
			case a.json():
				err = a.line(e)
			case follow: // a table would wait for its longest line
				_, err = fmt.Fprintf(a.out, "%s  %-11s  %s  %s\n", moment(e.Timestamp), harmless(e.Type), harmless(eventWords(&e)), harmless(e.ID))
			default:
				t.row(moment(e.Timestamp), e.Type, eventWords(&e), e.ID)
			}
			if err != nil {
				return err
			}
		}
		switch q.After = page.Next; {
		case page.More:
		case follow:
			q.Wait = followWait
			if err := a.out.Flush(); err != nil {
				return err
			}
		case seen == 0 && !a.json():
			a.note("there are no events of %s yet; to go on from here: --after %s", login, harmless(page.Next))
			fallthrough
		default:
			return t.end()
		}
	}
}

// gapWords say why events are missing.
var gapWords = map[string]string{
	"dropped":  "events are missing here: they were too old or too many",
	"restored": "the server was restored from a backup: it does not know the last events that you have read",
	"paused":   "no events were written for a while",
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
	add("until ", moment(d.Until))
	if why := cmp.Or(d.Reason, d.Reply); why != "" {
		return strings.Join(words, " ") + ": " + why
	}
	return strings.Join(words, " ")
}
