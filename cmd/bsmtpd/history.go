package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

func historyCommand(a *app) *cobra.Command {
	return group("history", "Search the history of inbound and outbound mail",
		`The history records every message to or from a customer, including rejected attempts. Each
entry has the sender, the filter's verdict and reason, and the outcome, such as delivered
or bounced. A message's ID in the history is its queue ID.`,
		historySearch(a), historyShow(a))
}

// What --verdict and --state take.
var (
	verdicts      = []string{"accept", "tag", "quarantine", "reject", "defer"}
	historyStates = []string{"queued", "delivered", "bounced", "removed", "quarantined", "expired", "rejected"}
)

// historyFlags are the flags that choose attempts.
type historyFlags struct {
	account, to, from, domain string
	since, until              string
	client, state             string
	sent, received            bool
	verdict                   []string
}

func (f *historyFlags) add(c *cobra.Command) {
	s := c.Flags()
	s.StringVar(&f.to, "to", "", "match this recipient: an address, @DOMAIN or part of an address")
	s.StringVar(&f.from, "from", "", "match this sender (same syntax as --to), or <> for the null sender")
	s.StringVar(&f.domain, "domain", "", "match this recipient domain")
	s.StringVar(&f.account, "account", "", "match this account")
	s.StringVar(&f.since, "since", "", "start time, such as 2h, yesterday, 14:30, 2026-12-24 or \"2026-12-24 14:30\"")
	s.StringVar(&f.until, "until", "", "end time (same syntax as --since)")
	s.StringSliceVar(&f.verdict, "verdict", nil, "match any of these filter verdicts: "+strings.Join(verdicts, ", "))
	s.StringVar(&f.client, "client", "", "match this client IP address or network")
	s.BoolVar(&f.sent, "sent", false, "show only outbound mail")
	s.BoolVar(&f.received, "received", false, "show only inbound mail")
	s.StringVar(&f.state, "state", "", "match this outcome: "+strings.Join(historyStates, ", ")+" (includes deferred attempts)")
}

// filter checks what was said; a mistake is one of usage.
func (f *historyFlags) filter(now time.Time) (wire.HistoryFilter, error) {
	out := wire.HistoryFilter{Verdict: f.verdict, Client: f.client, State: apiState(f.state)}
	switch {
	case f.sent && f.received:
		return out, usagef("--sent and --received cannot be combined; omit both to search all mail")
	case f.sent:
		out.Way = "sent"
	case f.received:
		out.Way = "received"
	}
	var err error
	if out.To, err = addressFlag("--to", f.to); err != nil {
		return out, err
	}
	if out.From, err = addressFlag("--from", f.from); err != nil {
		return out, err
	}
	if out.Account, err = parseLogin(f.account); err != nil {
		return out, err
	}
	if f.domain != "" {
		d, err := mail.ParseDomain(idn.ToASCII(strings.TrimPrefix(f.domain, "@")))
		if err != nil {
			return out, usagef("--domain: %v", err)
		}
		out.Domain = string(d)
	}
	if out.Since, err = parseMoment("--since", f.since, now, false); err != nil {
		return out, err
	}
	if out.Until, err = parseMoment("--until", f.until, now, true); err != nil {
		return out, err
	}
	for _, v := range f.verdict {
		if !slices.Contains(verdicts, v) {
			return out, usagef("--verdict %s: use %s", v, strings.Join(verdicts, ", "))
		}
	}
	if f.state != "" && !slices.Contains(historyStates, cmp.Or(stateLabels[f.state], f.state)) {
		return out, usagef("--state %s: use %s", f.state, strings.Join(historyStates, ", "))
	}
	return out, nil
}

// addressFlag reads a whole address or a part of one.
func addressFlag(flag, s string) (string, error) {
	if s = bareAddress(s); strings.Contains(s, " ") {
		return "", usagef("%s %q: the history records addresses, not display names; use part of the address", flag, s)
	}
	return idn.Address(s), nil
}

// bareAddress takes the address out of a field of a letter: "Anna de Vries" <anna@example.net>.
func bareAddress(s string) string {
	s = strings.TrimSpace(s)
	if name, address, named := strings.Cut(s, "<"); named && name != "" && strings.HasSuffix(address, ">") {
		return strings.TrimSuffix(address, ">")
	}
	return s
}

func historySearch(a *app) *cobra.Command {
	var f historyFlags
	var limit int
	c := &cobra.Command{
		Use:   "search",
		Short: "Search the history by recipient, sender, time or outcome",
		Long: `Search for messages and rejected attempts, newest first. All conditions must match.
Without flags, the most recent mail is listed. Exit code 3 means that nothing matched.

If a domain has moved to another account, a search by recipient address or domain normally
finds only the new account's mail. To find mail from before the move, specify the former
account with --account.`,
		Example: `  bsmtpd history search --to info@jansen.example --since yesterday
  bsmtpd history search --domain jansen.example --from @shop.example
  bsmtpd history search --account jansen --state rejected --since 2h
  bsmtpd history search --account jansen --sent --state bounced
  bsmtpd history search --client 192.0.2.0/24 --limit 0 -o json`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			n, err := a.searchHistory(c.Context(), &f, limit)
			if err == nil && f.sent && f.account != "" && !a.json() && !a.csv() {
				a.noteOurs(c.Context(), f.account)
			}
			if err == nil && n == 0 {
				return a.nothing("no matching history entries%s%s", a.nobodysDomain(c.Context(), &f), f.byAService())
			}
			return err
		},
	}
	f.add(c)
	c.Flags().IntVar(&limit, "limit", 50, "maximum number of results (0 for all)")
	return c
}

// maxNotes is for how many of a customer's domains there is a line below the table.
const maxNotes = 3

// noteOurs tells where the other half is: a message from one customer to another stands with who gets it.
func (a *app) noteOurs(ctx context.Context, account string) {
	login, err := parseLogin(account)
	if err != nil {
		return
	}
	if cl, err := a.client(); err == nil {
		if who, err := cl.Account(ctx, login); err == nil {
			for _, d := range who.Domains[:min(len(who.Domains), maxNotes)] {
				a.note("for mail sent to other customers: bsmtpd history search --received --from @%s", d.Name)
			}
			if n := len(who.Domains) - maxNotes; n > 0 {
				a.note("repeat this for the account's other domains (%d)", n)
			}
		}
	}
}

// byAService says why somebody's mail may be here all the same: he who asks knows the name that people see.
func (f *historyFlags) byAService() string {
	if f.from == "" || f.from == "<>" || f.sent {
		return ""
	}
	return "; invoices and newsletters are often recorded under a mailing service's address, so try searching by recipient and date without --from"
}

// nobodysDomain says that no customer has the domain that was looked for: people write it wrongly.
func (a *app) nobodysDomain(ctx context.Context, f *historyFlags) string {
	_, name, _ := strings.Cut(f.to, "@")
	d, err := mail.ParseDomain(idn.ToASCII(strings.Trim(cmp.Or(f.domain, name), "@<> ")))
	if err != nil {
		return ""
	}
	cl, err := a.client()
	if err == nil {
		_, err = cl.Domain(ctx, d)
	}
	if mail.KindOf(err) == mail.NotFound {
		return fmt.Sprintf("; %s is not a customer domain", d)
	}
	return ""
}

// historyRows are read before they are shown: the attempts at one message become one row.
const historyRows = 1000

func (a *app) searchHistory(ctx context.Context, f *historyFlags, limit int) (n int, err error) {
	filter, err := f.filter(time.Now())
	if err != nil {
		return 0, err
	}
	cl, err := a.client()
	if err != nil {
		return 0, err
	}
	more := 0
	var newest time.Time
	if limit > 0 && !a.json() {
		more = 1 // to know whether there are any
	}
	t := a.table(a.label("TIME", "AT"), "ID", "~FROM", "~TO", ">SIZE", a.label("OUTCOME", "WHAT BECAME OF IT"))
	tell := func(all []wire.Told) error {
		for _, r := range all {
			t.row(moment(r.Time), r.ID, historySender(&r.HistoryRow), a.named(r.Recipients), a.knownSize(r.Size), a.becameOf(&r))
		}
		return t.err // whoever read it has gone
	}
	if limit > 0 && !a.json() && !a.csv() {
		found, err := cl.HistoryTold(ctx, filter, "", limit)
		if err = cmp.Or(tell(found.Rows), err, t.end()); err == nil && found.Next != "" && len(found.Rows) > 0 {
			a.goesOn(found.Rows[0].Time, found.Until)
		}
		return len(found.Rows), err
	}
	var rows []wire.HistoryRow
	show := func() error {
		all := a.folded(rows)
		rows = rows[:0]
		return tell(all)
	}
	for r, err := range cl.History(ctx, filter, client.Page{Limit: max(0, limit) + more}) {
		if err != nil {
			return n, cmp.Or(show(), err)
		}
		if n++; n == 1 {
			newest = r.Time
		}
		if limit > 0 && n > limit {
			if err := cmp.Or(show(), t.end()); err != nil {
				return n, err
			}
			a.goesOn(newest, r.Time)
			return n, nil
		}
		if a.json() {
			if err := a.line(r); err != nil {
				return n, err
			}
			continue
		}
		if rows = append(rows, r); len(rows) == historyRows {
			if err := show(); err != nil {
				return n, err
			}
		}
	}
	return n, cmp.Or(show(), t.end())
}

// goesOn says how to see the rows after these. In a flood all may be of one second, which --until would show again.
func (a *app) goesOn(newest, until time.Time) {
	if moment(newest) == moment(until) {
		a.note("more results exist, including some in the same second; use --limit 0 to show all")
		return
	}
	a.note("more results exist; use --limit 0 to show all, or --until %q for the next page", moment(until))
}

// folded are the rows as people read them; programs that read CSV get each attempt.
func (a *app) folded(rows []wire.HistoryRow) (out []wire.Told) {
	if !a.csv() {
		return wire.Fold(rows)
	}
	for _, r := range rows {
		out = append(out, wire.Told{HistoryRow: r})
	}
	return out
}

// becameOf is became, with how often the message was put off before.
func (a *app) becameOf(r *wire.Told) string {
	before := r.PutOffs
	if r.PutOff() {
		before--
	}
	if before <= 0 {
		return a.became(&r.HistoryRow)
	}
	return fmt.Sprintf("deferred %s since %s; %s", plural(int64(r.PutOffs), "time"), moment(r.Since), a.became(&r.HistoryRow))
}

// historySender is who sent it; of many attempts, where they came from.
func historySender(r *wire.HistoryRow) string {
	if r.Times > 0 {
		return strings.TrimSpace(plural(r.Times, "attempt") + " from " + cmp.Or(r.Client, "several networks"))
	}
	return cmp.Or(r.Sender, r.Client)
}

// knownSize is empty where an attempt was refused before its message came.
func (a *app) knownSize(bytes int64) string {
	if bytes == 0 {
		return ""
	}
	return a.size(bytes)
}

// firstOf is the first one, and how many more there are.
func firstOf(all []string) string {
	switch len(all) {
	case 0:
		return ""
	case 1:
		return all[0]
	}
	return fmt.Sprintf("%s +%d", all[0], len(all)-1)
}

// named are all of them in a spreadsheet, where somebody looks for each.
func (a *app) named(all []string) string {
	if a.csv() {
		return strings.Join(all, " ")
	}
	return firstOf(all)
}

func historyShow(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "show ID...",
		Short:   "Show the full history of a message or a rejected attempt",
		Example: `  bsmtpd history show 000000000S002`,
		Args:    atLeast("ID"),
		RunE: func(c *cobra.Command, ids []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			for i, id := range ids {
				way, err := cl.Way(c.Context(), id)
				if err != nil {
					return err
				}
				for j := range way.Rows {
					if a.json() {
						err = a.line(way.Rows[j])
					} else {
						if i+j > 0 {
							fmt.Fprintln(a.out)
						}
						err = a.showAttempt(c.Context(), cl, &way.Rows[j])
					}
					if err != nil {
						return err
					}
				}
			}
			return nil
		},
	}
}

func (a *app) showAttempt(ctx context.Context, cl *client.Client, r *wire.HistoryRow) error {
	p := a.sheet()
	p.line("ID", r.ID)
	p.line("account", string(r.Account))
	if r.Times > 0 {
		p.line("attempts", fmt.Sprintf("%d similar attempts from %s to %s (too many to record individually)", r.Times, moment(*r.First), moment(r.Time)))
	} else {
		p.line("sender", r.Sender)
	}
	for _, to := range r.Recipients {
		p.line("recipient", to)
	}
	p.line(p.label("client", "came from"), strings.TrimSpace(r.Client+" "+bracket(r.Helo)))
	p.line("size", a.knownSize(r.Size))
	verdict := r.Verdict
	if r.Score != 0 {
		verdict += fmt.Sprintf(", score %.2f", r.Score)
	}
	p.line("verdict", verdict)
	p.folded("  reason", r.Reason)
	p.folded(p.label("  SMTP reply", "  sender was told"), r.Reply)
	if err := p.end(); err != nil {
		return err
	}
	fmt.Fprintln(a.out)
	columns := []string{a.label("TIME", "AT"), a.label("EVENT", "WHAT HAPPENED")}
	if slices.ContainsFunc(r.Events, func(e wire.HistoryEvent) bool { return len(e.Recipients) < len(r.Recipients) }) {
		columns = append(columns, "TO")
	}
	t := a.table(columns...)
	row := func(cells ...string) { t.row(cells[:len(columns)]...) }
	first := "accepted"
	if r.State == "refused" {
		first = "rejected"
		if r.Verdict == "defer" {
			first = "deferred"
		}
	} else if r.Verdict == "quarantine" {
		first = "accepted and quarantined"
	}
	events := slices.Concat([]wire.HistoryEvent{{Time: r.Time, What: first}}, r.Events, r.Holds, r.Tries)
	slices.SortStableFunc(events, func(a, b wire.HistoryEvent) int { return a.Time.Compare(b.Time) })
	for _, e := range events {
		to := ""
		if len(e.Recipients) > 0 && len(e.Recipients) < len(r.Recipients) {
			to = strings.Join(e.Recipients, " ")
		}
		row(moment(e.Time), happened(&e), to)
	}
	if err := t.end(); err != nil {
		return err
	}
	if next := nextStep(r); next != "" {
		fmt.Fprintln(a.out, next)
	}
	if all := wayIn(ctx, cl, r); len(all) > 0 {
		fmt.Fprintln(a.out, "To allow this type of attachment from all senders:")
		for _, command := range all {
			fmt.Fprintln(a.out, "  "+command)
		}
	}
	return nil
}

// maxWaysIn bounds the commands for a message to many domains.
const maxWaysIn = 5

// wayIn are the commands by which its recipients would get files of the kind for which the message was
// kept or refused.
func wayIn(ctx context.Context, cl *client.Client, r *wire.HistoryRow) (out []string) {
	if len(r.Settings) == 0 || r.State != "quarantined" && r.State != "refused" {
		return nil
	}
	flags := ""
	for _, key := range r.Settings {
		flags += " --" + key + " off"
	}
	for _, to := range r.Recipients {
		domain := mail.Address(to).Domain()
		command := "bsmtpd domain set " + string(domain) + flags
		if _, err := cl.Domain(ctx, domain); err != nil { // the provider's own, where the customer has a mailbox
			command = "bsmtpd account set " + string(r.Account) + flags
		}
		if !slices.Contains(out, command) && len(out) < maxWaysIn {
			out = append(out, command)
		}
	}
	return out
}

// nextStep is what can be done about it.
func nextStep(r *wire.HistoryRow) string {
	switch r.State {
	case "waiting":
		if r.InMailbox {
			return "Stored in the mailbox until the customer fetches or deletes it."
		}
		return "Still queued. For the reason, run: bsmtpd queue show " + r.ID
	case "quarantined":
		if r.Barred != "" {
			return "You cannot release this message: " + harmless(r.Barred)
		}
		return "To release it: bsmtpd quarantine release " + r.ID
	case "returned", "removed":
		if len(r.Those("deleted", "collected", "delivered", "forwarded")) == len(r.Recipients) {
			return "" // none of these is kept
		}
		return "To requeue it while it is still in the trash: bsmtpd queue requeue " + r.ID
	}
	return ""
}
