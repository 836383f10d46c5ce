package accountcmd

import (
	"cmp"
	"fmt"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/migrate"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail/nexthop"
)

// The types of reportLine in addition to the values of migrate.Action.
const (
	lineSetting  = "configure"
	lineNote     = "note"
	lineProblem  = "problem"
	lineAccepted = "accepted"
)

// reportLine is a line of the output of "bsmtpd migrate postfix".
type reportLine struct {
	Type   string `json:"type"`
	Object string `json:"object,omitempty"` // for a problem, its name
	Text   string `json:"text"`
	postfix.Position
}

func (l reportLine) String() string {
	switch l.Type {
	case lineProblem, lineAccepted:
		return fmt.Sprintf("%s: %s: %s [%s]", l.Position, l.Type, l.Text, l.Object)
	case lineNote:
		return fmt.Sprintf("%s: %s: %s", l.Position, l.Type, l.Text)
	case lineSetting:
		return fmt.Sprintf("%s %s: %s (%s)", l.Type, l.Object, l.Text, l.Position)
	}
	return fmt.Sprintf("%s %s: %s", l.Type, l.Object, l.Text)
}

// printMigration prints the changes, settings and findings, with the problems last. It fails if there are problems.
func printMigration(a *cli.App, plan *migrate.Plan, changes []migrate.Change, dryRun bool) error {
	var lines, problems []reportLine
	for _, c := range changes {
		lines = append(lines, reportLine{string(c.Action), c.Object, c.Detail, c.Source})
	}
	for _, s := range plan.Settings {
		lines = append(lines, reportLine{lineSetting, s.Key, s.Value, s.Source})
	}
	for _, f := range plan.Findings() {
		switch {
		case f.Accepted:
			lines = append(lines, reportLine{lineAccepted, f.Name, f.Text, f.Position})
		case f.Name != "":
			problems = append(problems, reportLine{lineProblem, f.Name, f.Text, f.Position})
		default:
			lines = append(lines, reportLine{lineNote, "", f.Text, f.Position})
		}
	}
	if err := printReportLines(a, append(lines, problems...)); err != nil {
		return err
	}
	count := map[migrate.Action]int64{}
	for _, c := range changes {
		count[c.Action]++
	}
	summary := fmt.Sprintf("%s and %s: %d added, %d changed, %d kept, %d postponed", output.Plural(len(plan.Domains), "domain"),
		output.Plural(len(plan.Mailboxes), "mailbox user"), count[migrate.Add], count[migrate.Update], count[migrate.Keep], count[migrate.Postpone])
	if n := count[migrate.Failed]; n > 0 {
		summary += fmt.Sprintf(", %d failed", n)
	}
	if dryRun {
		summary += "; dry run, nothing was changed"
	}
	if !a.JSON() && !a.CSV() {
		a.Println(summary)
	}
	if count[migrate.Keep] > 0 {
		a.Note("to apply Postfix's values in place of the kept ones, add --overwrite")
	}
	if count[migrate.Postpone] > 0 {
		a.Note("after Postfix has handed over its queue, run this command again without --queue")
	}
	if len(problems) > 0 {
		return fmt.Errorf("%s; do not change the MX records until you have resolved each one, or accepted it with --accept NAME", output.Plural(len(problems), "problem"))
	}
	return nil
}

func printReportLines(a *cli.App, lines []reportLine) error {
	if a.CSV() {
		t := a.Table("TYPE", "OBJECT", "TEXT", "SOURCE")
		for _, l := range lines {
			t.Row(l.Type, l.Object, l.Text, l.Position.String())
		}
		return t.Flush()
	}
	for _, l := range lines {
		if err := a.PrintResult(l, "%s", output.Sanitize(l.String())); err != nil {
			return err
		}
	}
	return nil
}

// printMailboxes prints one line for each mailbox that can be imported, for the shell's read command.
func printMailboxes(a *cli.App, plan *migrate.Plan) error {
	for _, m := range plan.Mailboxes {
		switch {
		case m.Path == "":
			a.Note("the mailbox of %s (account %s) was not found; see --maildirs", output.Sanitize(m.Address), m.Login)
		case a.JSON():
			if err := a.PrintJSON(m); err != nil {
				return err
			}
		default:
			a.Println(m.Login, strings.ReplaceAll(output.Sanitize(m.Address), " ", "_"), output.Sanitize(m.Path))
		}
	}
	return nil
}

// printAccountTable prints the customers' domains with their accounts, as a start for --accounts.
func printAccountTable(a *cli.App, plan *migrate.Plan) error {
	w := textfile.NewWriter(a.Out)
	err := w.Write(migrate.AccountColumns)
	for _, d := range plan.Domains {
		if d.Login != "" && err == nil {
			err = w.Write([]string{d.Name, string(d.Login), "", string(plan.Accounts[d.Login].Plan)})
		}
	}
	return cmp.Or(err, w.Flush())
}

// printTransport prints a transport(5) table that routes the migrated domains to bsmtpd.
func printTransport(a *cli.App, plan *migrate.Plan, to nexthop.Route) {
	nexthop := "[" + to.Host + "]"
	if to.Port != 0 {
		nexthop += fmt.Sprintf(":%d", to.Port)
	}
	a.Printf("# Save this table as %s, and list it first in transport_maps.\n", postfix.TakeoverTable)
	for _, d := range plan.Domains {
		a.Printf("%s smtp:%s\n", d.Name, nexthop)
		if d.Subdomains {
			a.Printf(".%s smtp:%s\n", d.Name, nexthop)
		}
	}
}
