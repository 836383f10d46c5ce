package accountcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

func accountExplain(a *cli.App) *cobra.Command {
	var quick, all bool
	var locale string
	c := &cobra.Command{
		Use:   "explain LOGIN|ADDRESS|DOMAIN",
		Short: "Diagnose why a customer's mail is not arriving",
		Long: `Diagnose why a customer's mail is not arriving. The checks cover account status, DNS, the
last reply from the customer's server, port 25 connectivity, quota and queue age. The
problems are printed, and each route that has mail, with its last reply and next attempt.

A customer's network (RADIUS) login normally starts delivery, so logins are checked too. A
"debounced" login started no delivery because it came too soon after an earlier one. A
"duplicate" login opened a second session or came from an unexpected IP address.

Identify the account by name, email address or domain. For an email address, the command
also checks whether that recipient is rejected. The exit code is 0 even if problems are
found.`,
		Example: `  bsmtpd account explain jansen
  bsmtpd account explain info@jansen.example
  bsmtpd account explain jansen --customer-text nl
  bsmtpd account explain jansen -o json | jq -r .verdict`,
		Args: cli.ExactArgs("LOGIN|ADDRESS|DOMAIN"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			if locale != "" && locale != "en" && locale != "nl" {
				return cli.Usagef("--customer-text %s: use en or nl", locale)
			}
			login, err := resolveAccount(c.Context(), cl, args[0])
			if err != nil {
				return err
			}
			address := ""
			if strings.LastIndexByte(args[0], '@') > 0 { // "@jansen.example" is a domain, not an address
				address = args[0]
			}
			e, err := cl.ExplainAddress(c.Context(), login, address, locale, !quick, !quick)
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(e)
			}
			return ShowExplain(a, &e, all)
		}),
	}
	c.Flags().StringVar(&locale, "customer-text", "", CustomerTextHelp)
	c.Flags().BoolVar(&all, "all", false, "also print the checks that passed or were skipped, idle routes and sessions")
	c.Flags().BoolVar(&quick, "quick", false, "skip DNS lookups and do not connect to the customer's server")
	return c
}

const CustomerTextHelp = "also print a nontechnical explanation for the customer, in this language: en or nl"

// resolveAccount returns the account that query identifies by login, address or domain.
func resolveAccount(ctx context.Context, cl *client.Client, query string) (mail.Login, error) {
	login, err := cli.ParseLogin(query)
	if err == nil && !strings.ContainsAny(query, ".@") {
		return login, nil
	}
	if err == nil {
		if _, err = cl.Account(ctx, login); mail.KindOf(err) != mail.NotFound {
			return login, err
		}
	}
	found, findErr := cl.Find(ctx, query)
	if kind := mail.KindOf(findErr); kind == mail.Denied || kind == mail.Invalid {
		return "", err // without the search, the query must be a login
	} else if findErr != nil {
		return "", findErr
	}
	var logins []string
	for _, h := range found.Hits {
		if h.Kind == wire.HitAccount {
			logins = append(logins, h.Name)
		}
	}
	switch len(logins) {
	case 0:
		return "", mail.Failf(mail.NotFound, "no account matches the login, address or domain %s%s", query, removedDomainHint(ctx, cl, query))
	case 1:
		return mail.Login(logins[0]), nil
	}
	return "", cli.Usagef("%s belongs to several accounts: %s", query, strings.Join(logins, ", "))
}

// removedDomainHint returns a hint for an error message if the domain in query was removed, possibly by mistake.
// Otherwise it returns "".
func removedDomainHint(ctx context.Context, cl *client.Client, query string) string {
	domain, err := mail.ParseDomain(idn.ToASCII(query[strings.LastIndexByte(query, '@')+1:]))
	if err != nil {
		return ""
	}
	for r, err := range cl.Audit(ctx, client.AuditFilter{Object: "domain/" + string(domain)}, client.Page{Limit: 1}) {
		var previous struct {
			Account mail.Login `json:"account"`
		}
		if err != nil || r.Action != "domain remove" || json.Unmarshal([]byte(r.Before), &previous) != nil || previous.Account == "" {
			break
		}
		return fmt.Sprintf("; %s was removed at %s by %s. To add it again, run: bsmtpd domain add %s --account %s", domain, output.Timestamp(r.At), output.Sanitize(r.By), domain, previous.Account)
	}
	return ""
}

// verdictLabels maps verdicts to the labels that begin each check's line.
var verdictLabels = map[wire.Verdict]string{wire.OK: "ok", wire.Warn: "WARN", wire.Bad: "BAD", wire.Skipped: "-"}

// verdictOrder is the display order of checks, with failures first.
var verdictOrder = map[wire.Verdict]int{wire.Bad: 0, wire.Warn: 1, wire.OK: 2, wire.Skipped: 3}

// ShowExplain prints an account's diagnosis. It omits the queue and presence figures, which the checks already
// cover; they are available with -o json. Unless all is set, a table has only problems, advice and progress.
func ShowExplain(a *cli.App, e *wire.Explain, all bool) error {
	if a.CSV() {
		t := a.Table("VERDICT", "CHECK", "FOUND", "ADVICE")
		for _, c := range e.Checks {
			t.Row(string(c.Verdict), c.Name, c.Found, c.Advice)
		}
		return t.Flush()
	}
	checks := slices.Clone(e.Checks)
	slices.SortStableFunc(checks, func(x, y wire.Check) int { return verdictOrder[x.Verdict] - verdictOrder[y.Verdict] })
	a.Printf("%s: %s\n\n", e.Login, summarizeChecks(e, checks))
	if e.Says != "" {
		a.Printf("  “%s”\n\n", output.Sanitize(e.Says))
	}
	if p := e.Progress; p != nil && p.Says != "" {
		a.Printf("  “%s”\n\n", output.Sanitize(p.Says))
	}
	isShown := func(c wire.Check) bool {
		isProgress := c.Name == "next-attempt" && e.Progress != nil
		return all || isProgress || c.Advice != "" || c.Verdict == wire.Warn || c.Verdict == wire.Bad
	}
	showChecks(a, collapse(checks, isShown))
	for _, d := range e.Domains {
		if len(e.Domains) > 1 && d.Verdict != wire.OK && d.Verdict != wire.Skipped {
			a.Printf("\ndomain %s, %s\n", idn.Display(string(d.Domain)), formatDestination(&d))
			showChecks(a, collapse(d.Checks, isShown))
		}
	}
	for _, r := range e.Routes {
		if r.State == wire.RouteIdle && !all {
			continue
		}
		if err := showRouteStatus(a, e, &r); err != nil {
			return err
		}
	}
	if p := e.Presence; all && p != nil && len(p.Sessions) > 0 {
		a.Println()
		s := a.Sheet()
		for _, session := range p.Sessions {
			s.Line("session", formatSession(session))
		}
		return s.Flush()
	}
	return nil
}

// showRouteStatus prints the queued mail, last reply and next attempt of a route.
func showRouteStatus(a *cli.App, e *wire.Explain, r *wire.RouteStatus) error {
	queued := output.Plural(r.Messages, "message") + ", " + output.Size(r.Bytes)
	switch {
	case r.State == wire.RouteIdle:
		queued = "none"
	case r.Messages == 0:
		queued = "not counted"
	case r.Partial:
		queued = "at least " + queued
	}
	next := "due now"
	switch {
	case r.State == wire.RouteIdle:
		next = ""
	case r.State == wire.RouteActive:
		next = "in progress"
	case r.State == wire.RouteHeld:
		next = "none while the mail is on hold"
	case r.NextAttempt.After(e.At):
		next = output.TimeLeft(e.At, r.NextAttempt)
	}
	a.Println()
	s := a.Sheet()
	s.Line("route", idn.Display(r.Name()))
	s.Line("  queued", queued)
	s.Line("  deferred", output.Nonzero(r.Deferred))
	s.Line("  on hold", output.Nonzero(r.Held))
	s.Line("  last attempt", output.Since(e.At, r.LastAttempt))
	s.Line("  last reply", r.LastReply)
	s.Line("  failures", output.Nonzero(int64(r.Failures)))
	s.Line("  next attempt", next)
	s.Line("  customer text", r.Says)
	return s.Flush()
}

// formatDestination describes where a domain's mail is delivered.
func formatDestination(d *wire.DomainCheck) string {
	switch {
	case d.Kind != "":
		return output.Sanitize(cli.DomainKindNames.Name(d.Kind)) + " domain"
	case d.Route == "":
		return "no route"
	}
	return "delivered to " + idn.Display(output.Sanitize(d.Route))
}

// summarizeChecks lists the checks with problems or warnings. If there are none, it returns the server's summary.
func summarizeChecks(e *wire.Explain, checks []wire.Check) string {
	var bad, warn []string
	for _, c := range checks {
		switch c.Verdict {
		case wire.Bad:
			bad = append(bad, cli.CheckNames.Name(c.Name))
		case wire.Warn:
			warn = append(warn, cli.CheckNames.Name(c.Name))
		}
	}
	bad, warn = slices.Compact(bad), slices.Compact(warn) // several checks may have one name
	switch {
	case len(bad) > 0 && len(warn) > 0:
		return "problems: " + strings.Join(bad, ", ") + "; warnings: " + strings.Join(warn, ", ")
	case len(bad) > 0:
		return "problems: " + strings.Join(bad, ", ")
	case len(warn) > 0:
		return "warnings: " + strings.Join(warn, ", ")
	}
	return output.Sanitize(e.Summary)
}

// collapse replaces the checks that are not shown with one that counts them.
func collapse(checks []wire.Check, isShown func(wire.Check) bool) (out []wire.Check) {
	hidden := map[wire.Verdict]int{}
	for _, c := range checks {
		if isShown(c) {
			out = append(out, c)
		} else {
			hidden[c.Verdict]++
		}
	}
	if len(hidden) == 0 {
		return out
	}
	text := fmt.Sprintf("%d passed, %d skipped; --all prints them", hidden[wire.OK], hidden[wire.Skipped])
	return append(out, wire.Check{Name: "checks", Verdict: wire.OK, Found: text})
}

// showChecks prints the result of each check, followed by its advice.
func showChecks(a *cli.App, checks []wire.Check) {
	width := 0
	for _, c := range checks {
		width = max(width, len(cli.CheckNames.Name(c.Name)))
	}
	indent := len("  WARN  ") + width + len("  ")
	textWidth := a.TextWidth() - indent
	for _, c := range checks {
		lines := output.Wrap(idn.Display(output.Sanitize(c.Found)), textWidth)
		a.Printf("  %-4s  %-*s  %s\n", verdictLabels[c.Verdict], width, cli.CheckNames.Name(c.Name), lines[0])
		lines = lines[1:]
		if c.Advice != "" {
			for i, line := range output.Wrap(output.Sanitize(c.Advice), textWidth-len("-> ")) {
				lines = append(lines, [...]string{"-> ", "   "}[min(i, 1)]+line)
			}
		}
		for _, line := range lines {
			a.Printf("%*s%s\n", indent, "", line)
		}
	}
}

func formatSession(s wire.Session) string {
	text := cmp.Or(s.Address, "unknown address")
	if s.NAS != "" {
		text += " via " + s.NAS
	}
	if s.Session != "" {
		text += ", session " + s.Session
	}
	text += ", since " + output.Timestamp(s.Since)
	switch {
	case s.Missed:
		text += ", presumed offline (no Stop record), last seen " + output.Timestamp(s.Last)
	case !s.Online:
		text += ", ended " + output.Timestamp(s.Stopped)
	}
	return text
}
