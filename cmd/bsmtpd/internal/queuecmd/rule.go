package queuecmd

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
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// RuleCommand returns "bsmtpd rule".
func RuleCommand(a *cli.App) *cobra.Command {
	return cli.Group("rule", "Manage temporary rules that hold, suspend, reject or rate-limit mail",
		`A rule takes effect immediately on all nodes, for both inbound and outbound mail. Each
rule has an author, a reason and an expiry time. See doc/howto/queue.md.`,
		ruleAdd(a), ruleList(a), ruleShow(a), ruleExtend(a), ruleRemove(a), ruleRelease(a))
}

const ruleAddHelp = `Add a rule that applies one of these actions to mail that matches all given conditions:

  hold      accept mail and hold it until it is released or removed
  suspend   accept mail and deliver it when the rule ends
  defer     reply 451, so that senders retry later
  reject    reply 550, so that the mail bounces
  limit     reply 451 to mail that exceeds --rate, counted across all nodes

The hold and suspend actions also apply to mail that is already queued. Only hold applies
to new mail for mailboxes.
` + pauseTableHelp + `

Where a flag accepts a pattern, use the wildcards * and ?, or a /REGEXP/. Matching is
case-insensitive. --dry-run shows which mail would have matched in the last 24 hours.`

func ruleAdd(a *cli.App) *cobra.Command {
	var r wire.NewRule
	var sent, received, dryRun bool
	c := &cobra.Command{
		Use:   "add {hold | suspend | defer | reject | limit}",
		Short: "Add or test a rule",
		Long:  ruleAddHelp,
		Example: `  bsmtpd rule add hold --subject "your invoice" --sender '*.top' --dry-run
  bsmtpd rule add suspend --route out/gmail.com --for 2h --reason "rate limited"
  bsmtpd rule add defer --client 192.0.2.0/24 --reason "mail flood"
  bsmtpd rule add limit --account jansen --sent --rate 20/1h --reason "ticket 4711"`,
		ValidArgs: []string{"hold", "suspend", "defer", "reject", "limit"},
		Args:      cli.ExactArgs("ACTION"),
		RunE: func(c *cobra.Command, args []string) error {
			switch r.Action = strings.ToLower(args[0]); r.Action {
			case "hold", "suspend", "limit":
			case "defer":
				r.Action = "refuse"
			case "reject":
				r.Action, r.Permanent = "refuse", true
			default:
				return cli.Usagef("unknown action %q; use hold, suspend, defer, reject or limit", args[0])
			}
			switch {
			case sent && received:
				return cli.Usagef("--sent and --received cannot be combined; omit both to match all mail")
			case strings.TrimSpace(r.Reason) == "" && !dryRun:
				return cli.Usagef("--reason is required, except with --dry-run")
			case sent:
				r.Way = "sent"
			case received:
				r.Way = "received"
			}
			if err := cli.RejectEmptyFlags(c, conditionFlags()...); err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			if dryRun {
				return dryRunRule(a, c, cl, r)
			}
			rule, err := cl.AddRule(c.Context(), r)
			if err != nil {
				return toFlagError(c, err)
			}
			if rule.Action == "hold" || rule.Action == "suspend" {
				defer notePauseTable(a)
			}
			return a.PrintResult(rule, "rule %d: %s, %s", rule.ID, output.Sanitize(ruleActionLabel(rule.Does)+" "+rule.About), formatRuleExpiry(&rule))
		},
	}
	f := c.Flags()
	f.StringVar((*string)(&r.Account), "account", "", "match mail to or from this account")
	f.BoolVar(&sent, "sent", false, "match only outbound mail")
	f.BoolVar(&received, "received", false, "match only inbound mail")
	f.StringVar(&r.Domain, "domain", "", "match this recipient domain, or a pattern such as *.example.com")
	f.StringVar(&r.Recipient, "recipient", "", "match this recipient address or domain, or a pattern for the whole address")
	f.StringVar(&r.Route, "route", "", "match this destination: account/LOGIN, mailbox/LOGIN, out/DOMAIN, a route's host, or a pattern")
	f.StringVar(&r.Sender, "sender", "", "match this envelope sender (same syntax as --recipient), or <> for the null sender")
	f.StringVar(&r.Client, "client", "", "match this client IP address or network")
	f.StringVar(&r.Helo, "helo", "", "match this HELO name or pattern")
	f.StringVar(&r.Subject, "subject", "", "match this text or pattern anywhere in the subject")
	f.BoolVar(&r.All, "all", false, "confirm that the rule should match all mail")
	f.StringVar(&r.Rate, "rate", "", "messages per period for a limit rule, such as 100/1h")
	f.StringVar(&r.Reply, "reply", "", "SMTP reply text for a defer, reject or limit rule")
	f.StringVar(&r.Reason, "reason", "", "reason for the rule (required; visible to staff only)")
	f.StringVar(&r.For, "for", "1d", "time until the rule expires, such as 30m, 4h, 7d or never")
	f.BoolVarP(&dryRun, "dry-run", "n", false, "show which mail would have matched, without adding the rule")
	for _, name := range conditionFlags() {
		f.Lookup(name).Value = &singleUseFlag{Value: f.Lookup(name).Value}
	}
	return c
}

func conditionFlags() []string {
	return []string{"account", "domain", "recipient", "route", "sender", "client", "helo", "subject"}
}

// singleUseFlag is a flag value that rejects a second use, which would otherwise silently replace the first.
type singleUseFlag struct {
	pflag.Value
	isSet bool
}

func (f *singleUseFlag) Set(text string) error {
	if f.isSet {
		return errors.New("flag given more than once; add a rule for each value, or use a pattern such as /one|other/")
	}
	f.isSet = true
	return f.Value.Set(text)
}

// allAsFlag spells the field "all" as a flag in the server's request for a confirmation.
var allAsFlag = strings.NewReplacer("confirm with all", "confirm with --all", "say all", "say --all")

// toFlagError converts the server's validation error for a field into a usage error for the corresponding flag.
func toFlagError(c *cobra.Command, err error) error {
	e, ok := errors.AsType[*mail.FieldError](err)
	switch {
	case !ok || !e.Prefixed:
		return err
	case mail.CodeOf(err) == mail.CodeConfirmationRequired:
		return cli.Usagef("%s", allAsFlag.Replace(e.Err.Error())) //textmatch: layout
	case e.Field == "action":
		return cli.Usagef("%v", e.Err)
	case c.Flags().Lookup(e.Field) != nil:
		return cli.Usagef("--%v", err)
	}
	return err
}

func dryRunRule(a *cli.App, c *cobra.Command, cl *client.Client, r wire.NewRule) error {
	t, err := cl.TestRule(c.Context(), r)
	if err != nil {
		return toFlagError(c, err)
	}
	if a.JSON() {
		return a.PrintJSON(t)
	}
	p := a.Sheet()
	p.Line(p.Label("rule", "would"), p.Label(ruleActionLabel(t.Does), t.Does)+" "+t.About)
	p.Line("history", fmt.Sprintf("%s since %s", output.Plural(t.Looked, "attempt"), output.Timestamp(t.Since)))
	p.Line("matched", fmt.Sprintf("%s accepted, %s already rejected", output.Plural(t.Taken, "message"), output.Plural(t.Refused, "attempt")))
	switch strings.ToLower(r.Action) {
	case "limit":
		p.Line(p.Label("deferred", "put off"), output.Plural(t.PutOff, "message"))
	case "hold", "suspend":
		p.Line("queued now", output.Plural(t.Queued, "message"))
	}
	for _, e := range t.Examples {
		name := a.Label("example", "for example")
		if e.Queued {
			name = a.Label("queued example", "in a queue")
		}
		p.Line(name, fmt.Sprintf("%s %s from %s to %s", e.QueueID, output.Timestamp(e.At), e.Sender, e.Recipient))
	}
	for _, text := range t.Unknown {
		p.WrappedLine(p.Label("not checked", "not known"), text)
	}
	defer a.Note("dry run, no rule was added")
	return p.Flush()
}

func formatRuleExpiry(r *wire.Rule) string {
	switch {
	case r.Ended:
		return "ended " + output.Timestamp(r.Until)
	case r.Until.IsZero():
		return "until removed"
	}
	return "until " + output.Timestamp(r.Until)
}

// ruleActionLabel returns the term to display for wire.Rule.Does.
func ruleActionLabel(action string) string {
	switch action {
	case "refuse":
		return "defer"
	case "refuse for good":
		return "reject"
	}
	return action
}

// FormatRule describes a rule in one line, for "bsmtpd status".
func FormatRule(r *wire.Rule) string {
	text := fmt.Sprintf("%s %s, %s (%s: %s)", ruleActionLabel(r.Does), r.About, formatRuleExpiry(r), r.By, r.Reason)
	if r.Held > 0 {
		text += "; holding " + output.Plural(r.Held, "message")
	}
	return text
}

func ruleList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List active rules, and ended rules that still hold mail",
		Example: "  bsmtpd rule list",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			rules, err := cl.Rules(c.Context(), "")
			if err != nil {
				return err
			}
			now := time.Now()
			list := cli.List[wire.Rule]{
				Columns: []string{
					"RULE", a.Label("ACTION", "DOES"), a.Label("APPLIES TO", "ABOUT"), "MATCHED", "LAST", "HELD",
					"ENDS", "BY", "REASON",
				},
				Row: func(t *output.Table, r wire.Rule) {
					last, expiry := "never", "never"
					if !r.LastMatch.IsZero() {
						last = a.Ago(now, r.LastMatch)
					}
					if r.Ended {
						expiry = "ended"
					} else if !r.Until.IsZero() {
						expiry = a.Until(now, r.Until)
					}
					t.Row(fmt.Sprint(r.ID), a.Label(ruleActionLabel(r.Does), r.Does), r.About,
						fmt.Sprint(r.Matched+r.PutOff), last, fmt.Sprint(r.Held), expiry, r.By, r.Reason)
				},
				Empty: "no rules",
			}
			return list.PrintSlice(a, rules)
		}),
	}
}

// parseRuleID parses a rule number. It also accepts the forms used in SMTP replies and the audit log, such as "rule
// 7" and "rule/7".
func parseRuleID(s string) (uint64, error) {
	id, err := strconv.ParseUint(strings.TrimLeft(strings.TrimPrefix(s, "rule"), " /#"), 10, 64)
	if err != nil || id == 0 {
		return 0, cli.Usagef("invalid rule number %q; see \"bsmtpd rule list\"", s)
	}
	return id, nil
}

// withRuleArg makes c parse a rule number argument and pass it to run.
func withRuleArg(a *cli.App, c *cobra.Command, run func(*client.Client, uint64) error) *cobra.Command {
	c.Args = cli.ExactArgs("NUMBER")
	c.RunE = func(_ *cobra.Command, args []string) error {
		id, err := parseRuleID(args[0])
		if err != nil {
			return err
		}
		cl, err := a.Client()
		if err != nil {
			return err
		}
		return run(cl, id)
	}
	return c
}

func ruleShow(a *cli.App) *cobra.Command {
	c := &cobra.Command{Use: "show NUMBER", Short: "Show a rule and its match counts", Example: "  bsmtpd rule show 7"}
	return withRuleArg(a, c, func(cl *client.Client, id uint64) error {
		r, err := cl.Rule(c.Context(), id)
		if err != nil {
			return err
		}
		if a.JSON() {
			return a.PrintJSON(r)
		}
		p, now := a.Sheet(), time.Now()
		p.Line("rule", fmt.Sprint(r.ID))
		p.Line(p.Label("action", "does"), p.Label(ruleActionLabel(r.Does), r.Does))
		p.Line(p.Label("applies to", "about"), r.About)
		p.Line(p.Label("SMTP reply", "senders read"), r.Reply)
		p.Line("by", r.By+", "+output.Since(now, r.At))
		p.Line("reason", r.Reason)
		p.Line(p.Label("active", "lasts"), formatRuleExpiry(&r))
		p.Line("matched", fmt.Sprint(r.Matched+r.PutOff))
		if r.Action == "limit" {
			p.Line(p.Label("deferred", "put off"), fmt.Sprint(r.PutOff))
		}
		p.Line("last match", output.Since(now, r.LastMatch))
		if r.Held > 0 {
			p.Line(p.Label("holding", "keeps"), fmt.Sprintf("%s: bsmtpd queue list --rule %d", output.Plural(r.Held, "message"), id))
		}
		return p.Flush()
	})
}

func ruleExtend(a *cli.App) *cobra.Command {
	var duration string
	c := &cobra.Command{Use: "extend NUMBER --for TIME", Short: "Change when a rule expires", Example: "  bsmtpd rule extend 7 --for 3d"}
	c.Flags().StringVar(&duration, "for", "", "time from now until the rule expires, such as 30m, 4h, 7d or never")
	return withRuleArg(a, c, func(cl *client.Client, id uint64) error {
		if duration == "" {
			return cli.Usagef("specify a duration, such as --for 4h or --for never")
		}
		r, err := cl.ExtendRule(c.Context(), id, duration)
		if err != nil {
			return toFlagError(c, err)
		}
		return a.PrintResult(r, "rule %d is active %s", id, formatRuleExpiry(&r))
	})
}

func ruleRemove(a *cli.App) *cobra.Command {
	var reason string
	var release bool
	c := &cobra.Command{Use: "remove NUMBER", Short: "End a rule now",
		Long: `End a rule now. Mail delayed by a suspend rule is delivered, although the reported count
stops at 10,000.

Mail held by a hold rule
stays on hold, and "bsmtpd rule list" and "bsmtpd status" show the rule until that mail is
released or removed.`,
		Example: "  bsmtpd rule remove 7\n  bsmtpd rule remove 7 --release"}
	cli.AddReasonFlag(c, &reason)
	c.Flags().BoolVar(&release, "release", false, "also release the mail held by the rule")
	return withRuleArg(a, c, func(cl *client.Client, id uint64) error {
		r, err := cl.RemoveRule(c.Context(), id, reason)
		if err != nil {
			return err
		}
		switch held := output.Plural(r.Held, "message"); {
		case r.Action == "hold" && release:
			total, err := releaseRule(a, c, id, reason, false)
			return cmp.Or(err, a.PrintResult(r, "rule %d removed; %s released", id, output.Plural(total.Done, "message")))
		case r.Action == "hold" && r.HasLeftoverHolds():
			return a.PrintResult(r, "rule %d removed; it still holds %s: bsmtpd rule release %[1]d, or bsmtpd queue remove --rule %[1]d", id, held)
		case r.Held > 0:
			return a.PrintResult(r, "rule %d removed; resuming delivery of %s", id, held)
		}
		return a.PrintResult(r, "rule %d removed", id)
	})
}

func ruleRelease(a *cli.App) *cobra.Command {
	var reason string
	var dryRun bool
	c := &cobra.Command{Use: "release NUMBER", Short: "Release the mail held by a rule",
		Long: `Release the mail held by a rule. An active rule continues to hold new mail. To list,
release, bounce or remove only some of the mail, use the "bsmtpd queue" commands with
--rule.`,
		Example: "  bsmtpd rule release 7"}
	cli.AddReasonFlag(c, &reason)
	c.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "only count the matching messages")
	return withRuleArg(a, c, func(cl *client.Client, id uint64) error {
		r, err := cl.Rule(c.Context(), id)
		if err != nil {
			return err
		}
		if r.Action != "hold" {
			return fmt.Errorf("rule %d is a %s rule and has no held mail to release; to end it: bsmtpd rule remove %[1]d", id, r.Action)
		}
		total, err := releaseRule(a, c, id, reason, dryRun)
		if err != nil {
			return err
		}
		if !r.Ended {
			defer a.Note("the rule continues to hold new mail; to end it: bsmtpd rule remove %d", id)
		}
		return PrintActionResult(a, c, releaseAction, &total, dryRun)
	})
}

func releaseRule(a *cli.App, c *cobra.Command, id uint64, reason string, dryRun bool) (total wire.Progress, err error) {
	err = RunAction(a, c, releaseAction, wire.Action{Action: releaseAction.Name, Filter: &wire.Filter{Rule: id}, Reason: reason, DryRun: dryRun}, &total, 0)
	return total, err
}
