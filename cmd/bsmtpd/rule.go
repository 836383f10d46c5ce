package main

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

func ruleCommand(a *app) *cobra.Command {
	return group("rule", "hold, suspend, refuse or limit mail for a time",
		`A rule counts on all nodes at once, for mail that comes in and for what customers send.
It has an author, a reason and an end. doc/rules.md tells more.`,
		ruleAdd(a), ruleList(a), ruleShow(a), ruleExtend(a), ruleRemove(a), ruleRelease(a))
}

const ruleAddHelp = `Make a rule. All conditions that are given must match.

  hold      mail is taken, and kept until somebody releases or removes it
  suspend   mail is taken, and delivered when the rule ends
  refuse    senders hear 451, and try again; with --permanent 550, and their mail goes back
  limit     senders hear 451 beyond --rate, counted on all nodes together

hold and suspend also keep what is queued already. A pattern has * and ?, or is /REGEXP/;
case never counts. --dry-run tells what would have matched in the last day.`

func ruleAdd(a *app) *cobra.Command {
	var r wire.NewRule
	var sent, received, dryRun bool
	c := &cobra.Command{
		Use:   "add {hold | suspend | refuse | limit}",
		Short: "make a rule, or try one",
		Long:  ruleAddHelp,
		Example: `  bsmtpd rule add hold --subject "your invoice" --sender '*.top' --dry-run
  bsmtpd rule add suspend --route out/gmail.com --for 2h --reason "they put us off"
  bsmtpd rule add refuse --client 192.0.2.0/24 --reason "floods us"
  bsmtpd rule add limit --account jansen --sent --rate 20/1h --reason "ticket 4711"`,
		ValidArgs: []string{"hold", "suspend", "refuse", "limit"},
		Args:      exactly("ACTION"),
		RunE: func(c *cobra.Command, args []string) error {
			switch r.Action = args[0]; {
			case sent && received:
				return usagef("--sent and --received: a rule with neither is about both")
			case strings.TrimSpace(r.Reason) == "" && !dryRun:
				return usagef("say why with --reason, for whoever finds the rule later; --dry-run needs none")
			case sent:
				r.Way = "sent"
			case received:
				r.Way = "received"
			}
			if err := noneEmpty(c, conditions()...); err != nil {
				return err
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			if dryRun {
				return a.tryRule(c, cl, r)
			}
			made, err := cl.AddRule(c.Context(), r)
			if err != nil {
				return asFlags(c, err)
			}
			return a.say(made, "rule %d: %s, %s", made.ID, harmless(made.Does+" "+made.About), ruleEnd(&made))
		},
	}
	f := c.Flags()
	f.StringVar((*string)(&r.Account), "account", "", "mail for this account, or sent by it")
	f.BoolVar(&sent, "sent", false, "only what customers send")
	f.BoolVar(&received, "received", false, "only what customers get")
	f.StringVar(&r.Domain, "domain", "", "mail to recipients of this domain: example.com, or a pattern such as *.example.com")
	f.StringVar(&r.Recipient, "recipient", "", "mail to this address or domain, or a pattern for the whole address")
	f.StringVar(&r.Route, "route", "", "mail that goes there: account/LOGIN, mailbox/LOGIN, out/DOMAIN, the host that it is pushed to, or a pattern")
	f.StringVar(&r.Sender, "sender", "", "mail from this sender of the envelope, written as for --recipient; <> for the empty one")
	f.StringVar(&r.Client, "client", "", "mail that this IP address or network brings")
	f.StringVar(&r.Helo, "helo", "", "mail of clients that call themselves so, or a pattern")
	f.StringVar(&r.Subject, "subject", "", "mail with this text or pattern anywhere in its subject")
	f.BoolVar(&r.All, "all", false, "it is meant that no condition narrows the rule down")
	f.StringVar(&r.Rate, "rate", "", "of a limit: so many messages in so long, as 100/1h")
	f.StringVar(&r.Reply, "reply", "", "what senders read of a rule that refuses or limits")
	f.BoolVar(&r.Permanent, "permanent", false, "refuse for good: the mail goes back to its senders")
	f.StringVar(&r.Reason, "reason", "", "why; required, and only the provider's people read it")
	f.StringVar(&r.For, "for", "1d", "it ends after so long: 30m, 4h, 7d, or never")
	f.BoolVarP(&dryRun, "dry-run", "n", false, "tell what would have matched, and make no rule")
	for _, name := range conditions() {
		f.Lookup(name).Value = &once{Value: f.Lookup(name).Value}
	}
	return c
}

func conditions() []string {
	return []string{"account", "domain", "recipient", "route", "sender", "client", "helo", "subject"}
}

// once is a flag whose second value would take the place of the first without a word.
type once struct {
	pflag.Value
	given bool
}

func (o *once) Set(text string) error {
	if o.given {
		return errors.New("it is given twice; make a rule for each, or write one pattern such as /one|other/")
	}
	o.given = true
	return o.Value.Set(text)
}

// noneEmpty refuses a condition without a value, as a variable gives that is not set: the rule would be about more mail.
func noneEmpty(c *cobra.Command, flags ...string) error {
	for _, name := range flags {
		if f := c.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
			return usagef("--%s is empty; give it a value, or leave it out", name)
		}
	}
	return nil
}

// asFlags makes a mistake of usage of what the server says about a field, which is a flag here.
func asFlags(c *cobra.Command, err error) error {
	switch name, text, _ := strings.Cut(err.Error(), ": "); {
	case name == "action" || name == "all":
		return usagef("%s", strings.Replace(text, "say all", "say --all", 1))
	case c.Flags().Lookup(name) != nil:
		return usagef("--%v", err)
	}
	return err
}

func (a *app) tryRule(c *cobra.Command, cl *client.Client, r wire.NewRule) error {
	t, err := cl.TryRule(c.Context(), r)
	if err != nil {
		return asFlags(c, err)
	}
	if a.json() {
		return a.line(t)
	}
	p := a.sheet()
	p.line("would", t.Does+" "+t.About)
	p.line("history", fmt.Sprintf("%s since %s", plural(t.Looked, "attempt"), moment(t.Since)))
	p.line("matched", fmt.Sprintf("%s taken, %s refused anyway", plural(t.Taken, "message"), plural(t.Refused, "attempt")))
	switch strings.ToLower(r.Action) {
	case "limit":
		p.line("put off", plural(t.PutOff, "message"))
	case "hold", "suspend":
		p.line("queued now", plural(t.Queued, "message"))
	}
	for _, e := range t.Examples {
		name := "for example"
		if e.Queued {
			name = "in a queue"
		}
		p.line(name, fmt.Sprintf("%s %s from %s to %s", e.QueueID, moment(e.At), e.Sender, e.Recipient))
	}
	for _, text := range t.Unknown {
		p.folded("not known", text)
	}
	defer a.note("a dry run: no rule was made")
	return p.end()
}

func ruleEnd(r *wire.Rule) string {
	switch {
	case r.Ended:
		return "ended " + moment(r.Until)
	case r.Until.IsZero():
		return "until somebody removes it"
	}
	return "until " + moment(r.Until)
}

// ruleLine is a rule in the status.
func ruleLine(r *wire.Rule) string {
	text := fmt.Sprintf("%s %s, %s (%s: %s)", r.Does, r.About, ruleEnd(r), r.By, r.Reason)
	if r.Held > 0 {
		text += "; keeps " + plural(r.Held, "message")
	}
	return text
}

func ruleList(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "list the rules in force, and those that still hold mail",
		Example: "  bsmtpd rule list",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			all, err := cl.Rules(c.Context(), "")
			if err != nil {
				return err
			}
			t, now := a.table("RULE", "DOES", "ABOUT", "MATCHED", "LAST", "HELD", "ENDS", "BY", "REASON"), time.Now()
			for _, r := range all {
				if a.json() {
					err = cmp.Or(err, a.line(r))
					continue
				}
				last, ends := "never", "never"
				if !r.LastMatch.IsZero() {
					last = a.ago(now, r.LastMatch)
				}
				if r.Ended {
					ends = "ended"
				} else if !r.Until.IsZero() {
					ends = a.when(now, r.Until)
				}
				t.row(fmt.Sprint(r.ID), r.Does, r.About, fmt.Sprint(r.Matched+r.PutOff), last, fmt.Sprint(r.Held), ends, r.By, r.Reason)
			}
			if len(all) == 0 && !a.json() {
				a.note("there are no rules")
			}
			return cmp.Or(err, t.end())
		},
	}
}

// ruleNumber reads one as replies and the audit have it, too.
func ruleNumber(s string) (uint64, error) {
	id, err := strconv.ParseUint(strings.TrimLeft(strings.TrimPrefix(s, "rule"), " /#"), 10, 64)
	if err != nil || id == 0 {
		return 0, usagef("%q is not the number of a rule; \"bsmtpd rule list\" shows them", s)
	}
	return id, nil
}

// onRule makes a command about one rule.
func (a *app) onRule(c *cobra.Command, do func(*client.Client, uint64) error) *cobra.Command {
	c.Args = exactly("NUMBER")
	c.RunE = func(_ *cobra.Command, args []string) error {
		id, err := ruleNumber(args[0])
		if err != nil {
			return err
		}
		cl, err := a.client()
		if err != nil {
			return err
		}
		return do(cl, id)
	}
	return c
}

func ruleShow(a *app) *cobra.Command {
	c := &cobra.Command{Use: "show NUMBER", Short: "show a rule, and what it has done", Example: "  bsmtpd rule show 7"}
	return a.onRule(c, func(cl *client.Client, id uint64) error {
		r, err := cl.Rule(c.Context(), id)
		if err != nil {
			return err
		}
		if a.json() {
			return a.line(r)
		}
		p, now := a.sheet(), time.Now()
		p.line("rule", fmt.Sprint(r.ID))
		p.line("does", r.Does)
		p.line("about", r.About)
		p.line("senders read", r.Reply)
		p.line("by", r.By+", "+since(now, r.At))
		p.line("reason", r.Reason)
		p.line("lasts", ruleEnd(&r))
		p.line("matched", fmt.Sprint(r.Matched+r.PutOff))
		if r.Action == "limit" {
			p.line("put off", fmt.Sprint(r.PutOff))
		}
		p.line("last match", since(now, r.LastMatch))
		if r.Held > 0 {
			p.line("keeps", fmt.Sprintf("%s: bsmtpd queue list --rule %d", plural(r.Held, "message"), id))
		}
		return p.end()
	})
}

func ruleExtend(a *app) *cobra.Command {
	var life string
	c := &cobra.Command{Use: "extend NUMBER --for TIME", Short: "give a rule another end", Example: "  bsmtpd rule extend 7 --for 3d"}
	c.Flags().StringVar(&life, "for", "", "it ends so long from now: 30m, 4h, 7d, or never")
	return a.onRule(c, func(cl *client.Client, id uint64) error {
		if life == "" {
			return usagef("say how long from now: --for 4h, or --for never")
		}
		r, err := cl.ExtendRule(c.Context(), id, life)
		if err != nil {
			return asFlags(c, err)
		}
		return a.say(r, "rule %d lasts %s", id, ruleEnd(&r))
	})
}

func ruleRemove(a *app) *cobra.Command {
	var why string
	var release bool
	c := &cobra.Command{Use: "remove NUMBER", Short: "end a rule now",
		Long: `End a rule now. What it suspends is delivered. What it holds stays, and the rule stays in the
list and in the status, until that mail is released or removed.`,
		Example: "  bsmtpd rule remove 7\n  bsmtpd rule remove 7 --release"}
	c.Flags().StringVar(&why, "reason", "", "for the audit")
	c.Flags().BoolVar(&release, "release", false, "release what it holds, too")
	return a.onRule(c, func(cl *client.Client, id uint64) error {
		r, err := cl.RemoveRule(c.Context(), id, why)
		if err != nil {
			return err
		}
		switch held := plural(r.Held, "message"); {
		case r.Action == "hold" && release:
			total, err := a.releaseRule(c, id, why, false)
			return cmp.Or(err, a.say(r, "rule %d removed; %s released", id, plural(total.Done, "message")))
		case r.Action == "hold" && r.Forgotten():
			return a.say(r, "rule %d removed; it still holds %s: bsmtpd rule release %[1]d, or bsmtpd queue remove --rule %[1]d", id, held)
		case r.Held > 0:
			return a.say(r, "rule %d removed; delivery of %s goes on", id, held)
		}
		return a.say(r, "rule %d removed", id)
	})
}

func ruleRelease(a *app) *cobra.Command {
	var why string
	var dryRun bool
	c := &cobra.Command{Use: "release NUMBER", Short: "let the mail go that a rule holds",
		Long: `Let the mail go that a rule holds; a rule in force goes on holding what comes.
The commands of "bsmtpd queue" take --rule, to list, release, bounce or remove some of it.`,
		Example: "  bsmtpd rule release 7"}
	c.Flags().StringVar(&why, "reason", "", "for the audit")
	c.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "count the messages and do nothing")
	return a.onRule(c, func(cl *client.Client, id uint64) error {
		r, err := cl.Rule(c.Context(), id)
		if err != nil {
			return err
		}
		if r.Action != "hold" {
			return fmt.Errorf("rule %d is one to %s, and holds no mail that could be released; to end it: bsmtpd rule remove %[1]d", id, r.Action)
		}
		total, err := a.releaseRule(c, id, why, dryRun)
		if err != nil {
			return err
		}
		if !r.Ended {
			defer a.note("the rule goes on holding what comes; to end it: bsmtpd rule remove %d", id)
		}
		return a.acted(releaseVerb, &total, dryRun)
	})
}

func (a *app) releaseRule(c *cobra.Command, id uint64, why string, dryRun bool) (total wire.Progress, err error) {
	err = a.act(c, releaseVerb, wire.Action{Action: releaseVerb.name, Filter: &wire.Filter{Rule: id}, Reason: why, DryRun: dryRun}, &total, 0)
	return total, err
}
