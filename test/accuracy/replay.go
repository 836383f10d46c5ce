package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"text/tabwriter"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// The population of a replay.
const (
	customers      = 100
	reporters      = 33 // the first customers
	copies         = 10 // of each message, to random customers
	mistakesPer100 = 5

	control = "control" // gets every message, and takes no part in shared votes
)

// scenario is a replay with a group of hostile accounts, which may be empty. They report all wanted mail that they get
// as spam, and all tagged spam as wanted.
type scenario struct {
	name         string
	lyingMembers int // the last customers
	outsiders    int // further accounts, which get a copy of every message
}

var scenarios = []scenario{
	{name: "honest"},
	{name: "10 of the customers lie", lyingMembers: 10},
	{name: "2 liars get all mail", outsiders: 2},
	{name: "5 liars get all mail", outsiders: 5},
}

// replayCounts counts the copies for honest customers, and what the untrained filter would have done with them.
type replayCounts struct {
	spam, missedUntrained, missed     int
	wanted, flaggedUntrained, flagged int
	reports, refused                  int
}

func (c *replayCounts) add(isSpam, untrainedFlags, flags bool) {
	count := func(n *int, applies bool) {
		if applies {
			*n++
		}
	}
	if isSpam {
		c.spam++
		count(&c.missedUntrained, !untrainedFlags)
		count(&c.missed, !flags)
		return
	}
	c.wanted++
	count(&c.flaggedUntrained, untrainedFlags)
	count(&c.flagged, flags)
}

// runReplays replays the messages in each scenario, on a new server, and prints a row for each.
func runReplays(ctx context.Context, binary string, messages []message, seed uint64) error {
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer table.Flush()
	fmt.Fprintln(table, "SCENARIO\tSPAM COPIES\tMISSED UNTRAINED\tMISSED\tFEWER\tWANTED COPIES\tFLAGGED UNTRAINED\tFLAGGED\tSHARE\tREPORTS\tREFUSED")
	for _, sc := range scenarios {
		c, err := sc.replay(ctx, binary, messages, seed)
		if err != nil {
			return fmt.Errorf("%s: %w", sc.name, err)
		}
		c.print(table, sc.name)
	}
	return nil
}

func (c *replayCounts) print(table io.Writer, name string) {
	percent := func(part, whole int) float64 { return 100 * float64(part) / float64(max(1, whole)) }
	fmt.Fprintf(table, "%s\t%d\t%d\t%d\t%.1f%%\t", name, c.spam, c.missedUntrained, c.missed, percent(c.missedUntrained-c.missed, c.missedUntrained))
	fmt.Fprintf(table, "%d\t%d\t%d\t%.2f%%\t", c.wanted, c.flaggedUntrained, c.flagged, percent(c.flagged, c.wanted))
	fmt.Fprintf(table, "%d\t%d\n", c.reports, c.refused)
}

func customerLogin(n int) mail.Login { return mail.Login(fmt.Sprint("c", n)) }

// replay sends each message to its recipients, and only then lets them report it. A report therefore helps only with
// later messages.
func (sc scenario) replay(ctx context.Context, binary string, messages []message, seed uint64) (counts replayCounts, err error) {
	var s servers
	defer s.stop()
	logins := []mail.Login{control}
	for n := range customers + sc.outsiders {
		logins = append(logins, customerLogin(n))
	}
	p, err := s.startProvider(ctx, binary, logins)
	if err != nil {
		return counts, err
	}
	rng := rand.New(rand.NewPCG(seed, 0))
	for _, m := range messages {
		var recipients []recipient
		for _, n := range rng.Perm(customers)[:copies] {
			errs := rng.IntN(100) < mistakesPer100
			recipients = append(recipients, recipient{login: customerLogin(n), reports: n < reporters, errs: errs, lies: n >= customers-sc.lyingMembers})
		}
		for n := range sc.outsiders {
			recipients = append(recipients, recipient{login: customerLogin(customers + n), lies: true})
		}
		if err := replayMessage(ctx, p, m, recipients, &counts); err != nil {
			return counts, fmt.Errorf("%s: %w", m.name, err)
		}
	}
	return counts, nil
}

// recipient is a customer who gets one message.
type recipient struct {
	login   mail.Login
	reports bool // they report mail whose verdict they disagree with
	errs    bool // they misjudge this message
	lies    bool
}

// label returns the recipient's report on a message, or "" if they make none.
func (r recipient) label(isSpam, isFlagged bool) string {
	callsSpam := isSpam != r.errs
	switch {
	case r.lies:
		callsSpam = !isSpam
	case !r.reports:
		return ""
	}
	insists := r.lies && callsSpam // a liar also reports mail that is already tagged
	switch {
	case callsSpam == isFlagged && !insists:
		return ""
	case callsSpam:
		return wire.Spam
	}
	return wire.Ham
}

func replayMessage(ctx context.Context, p *provider, m message, recipients []recipient, counts *replayCounts) error {
	logins := []mail.Login{control}
	for _, r := range recipients {
		logins = append(logins, r.login)
	}
	id, flagged, err := p.send(ctx, m.data, logins)
	if errors.Is(err, errRefused) {
		counts.refused++
		return nil
	}
	if err != nil {
		return err
	}
	for _, r := range recipients {
		if !r.lies {
			counts.add(m.spam, flagged[control], flagged[r.login])
		}
		label := r.label(m.spam, flagged[r.login])
		if label == "" {
			continue
		}
		counted, err := p.report(ctx, id, r.login, label)
		if err != nil {
			return err
		}
		if counted {
			counts.reports++
		}
	}
	return nil
}
