package monitorcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/historyview"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// HistoryCommand returns "bsmtpd history".
func HistoryCommand(a *cli.App) *cobra.Command {
	return cli.Group("history", "Search the history of inbound and outbound mail",
		`The history records every message to or from a customer, including rejected attempts. Each
entry has the sender, the filter's verdict and reason, and the outcome, such as delivered
or bounced. A message's ID in the history is its queue ID.`,
		historySearch(a), historyShow(a), historyReport(a), historyStats(a))
}

// Valid values of --verdict and --state.
var (
	Verdicts      = []string{"accept", "tag", "quarantine", "reject", "defer"}
	HistoryStates = []string{"queued", "delivered", "bounced", "removed", "quarantined", "expired", "rejected"}
)

// headerFromLabel labels the addresses of the From header, which are shown below the envelope sender.
const headerFromLabel = "header From"

// historyFlags holds the search criteria of "bsmtpd history search".
type historyFlags struct {
	account, to, from, domain string
	since, until              string
	client, state             string
	messageID, subject        string
	sent, received            bool
	verdict                   []string

	toName, fromName, sinceName *cli.FlagAlias
}

func (f *historyFlags) addTo(c *cobra.Command) {
	s := c.Flags()
	s.StringVar(&f.to, "to", "", "match this recipient: an address, @DOMAIN or part of an address")
	s.StringVar(&f.from, "from", "", "match this envelope sender or From address (same syntax as --to), or <> for the null sender")
	s.StringVar(&f.messageID, "message-id", "", "match this Message-ID header, with or without angle brackets")
	s.StringVar(&f.subject, "subject", "", "match this part of the subject (requires the setting history.subjects)")
	s.StringVar(&f.domain, "domain", "", "match this recipient domain")
	s.StringVar(&f.account, "account", "", "match this account")
	s.StringVar(&f.since, "since", "", "start time, such as 2h, yesterday, 14:30, 2026-12-24 or \"2026-12-24 14:30\"")
	s.StringVar(&f.until, "until", "", "end time (same syntax as --since); a date includes that whole day")
	s.StringSliceVar(&f.verdict, "verdict", nil, "match any of these filter verdicts: "+strings.Join(Verdicts, ", ")+
		"; tag includes mail that a rescan tagged")
	s.StringVar(&f.client, "client", "", "match this client IP address or network")
	s.BoolVar(&f.sent, "sent", false, "show only outbound mail")
	s.BoolVar(&f.received, "received", false, "show only inbound mail")
	s.StringVar(&f.state, "state", "", "match this outcome: "+strings.Join(HistoryStates, ", ")+" (includes deferred attempts)")
	f.toName = cli.AliasFlag(c, "to", "recipient")
	f.fromName = cli.AliasFlag(c, "from", "sender")
	f.sinceName = cli.AliasFlag(c, "since", "newer")
}

// filter converts the flags to an API filter. Invalid values are usage errors.
func (f *historyFlags) filter(now time.Time) (wire.HistoryFilter, error) {
	out := wire.HistoryFilter{Verdict: f.verdict, Client: f.client, State: cli.APIState(f.state), MessageID: f.messageID, Subject: f.subject}
	switch {
	case f.sent && f.received:
		return out, cli.Usagef("--sent and --received cannot be combined; omit both to search all mail")
	case f.sent:
		out.Way = "sent"
	case f.received:
		out.Way = "received"
	}
	var err error
	if out.To, err = parseAddressFlag(f.toName.Name(), f.to); err != nil {
		return out, err
	}
	if out.From, err = parseAddressFlag(f.fromName.Name(), f.from); err != nil {
		return out, err
	}
	if out.Account, err = cli.ParseLogin(f.account); err != nil {
		return out, err
	}
	if f.domain != "" {
		d, err := mail.ParseDomain(idn.ToASCII(strings.TrimPrefix(f.domain, "@")))
		if err != nil {
			return out, cli.Usagef("--domain: %v", err)
		}
		out.Domain = string(d)
	}
	if out.Since, err = cli.ParseTime(f.sinceName.Name(), f.since, now, false); err != nil {
		return out, err
	}
	if out.Until, err = cli.ParseTime("--until", f.until, now, true); err != nil {
		return out, err
	}
	if !out.Until.IsZero() && out.Until.Before(out.Since) {
		return out, cli.Usagef("--until (%s) is before %s (%s)", output.Timestamp(out.Until), f.sinceName.Name(), output.Timestamp(out.Since))
	}
	for _, v := range f.verdict {
		if !slices.Contains(Verdicts, v) {
			return out, cli.Usagef("--verdict %s: use %s", v, strings.Join(Verdicts, ", "))
		}
	}
	if f.state != "" && !slices.Contains(HistoryStates, cmp.Or(cli.StateLabels[f.state], f.state)) {
		return out, cli.Usagef("--state %s: use %s", f.state, strings.Join(HistoryStates, ", "))
	}
	return out, nil
}

// parseAddressFlag parses a complete or partial address.
func parseAddressFlag(flag, s string) (string, error) {
	if s = cli.BareAddress(s); strings.Contains(s, " ") {
		return "", cli.Usagef("%s %q: the history records addresses, not display names; use part of the address", flag, s)
	}
	return idn.AddressToASCII(s), nil
}

func historySearch(a *cli.App) *cobra.Command {
	var f historyFlags
	var limit int
	c := &cobra.Command{
		Use:   "search",
		Short: "Search the history by recipient, sender, Message-ID, time or outcome",
		Long: `Search for messages and rejected attempts, newest first. All conditions must match.
Without flags, the most recent mail is listed. Exit code 3 means that nothing matched.

--from matches the envelope sender and, with the setting history.subjects, the addresses in
the From header. From can be forged, so commands that change mail never select by it.

If a domain has moved to another account, a search by recipient address or domain normally
finds only the new account's mail. To find mail from before the move, specify the former
account with --account.`,
		Example: `  bsmtpd history search --to info@jansen.example --since yesterday
  bsmtpd history search --message-id 20261224.4711@shop.example
  bsmtpd history search --domain jansen.example --from @shop.example
  bsmtpd history search --account jansen --state rejected --since 2h
  bsmtpd history search --account jansen --sent --state bounced
  bsmtpd history search --client 192.0.2.0/24 --limit 0 -o json
  bsmtpd history search --since 2026-12-01 --until 2026-12-31 --limit 0 -o csv`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			n, err := searchHistory(c.Context(), a, &f, limit)
			if err == nil && f.sent && f.account != "" && !a.JSON() && !a.CSV() {
				printLocalMailHint(c.Context(), a, f.account)
			}
			if err == nil && n == 0 {
				return a.NoMatch("no matching history entries%s%s", unknownDomainHint(c.Context(), a, &f), senderHint(c.Context(), a, &f))
			}
			return err
		},
	}
	f.addTo(c)
	c.Flags().IntVar(&limit, "limit", 50, "maximum number of results (0 for all)")
	return c
}

// maxDomainHints limits the domains for which printLocalMailHint prints a command.
const maxDomainHints = 3

// printLocalMailHint explains how to find an account's mail to other customers, which is recorded in the
// recipient's history.
func printLocalMailHint(ctx context.Context, a *cli.App, account string) {
	login, err := cli.ParseLogin(account)
	if err != nil {
		return
	}
	if cl, err := a.Client(); err == nil {
		if info, err := cl.Account(ctx, login); err == nil {
			for _, d := range info.Domains[:min(len(info.Domains), maxDomainHints)] {
				a.Note("for mail sent to other customers: bsmtpd history search --received --from @%s", d.Name)
			}
			if n := len(info.Domains) - maxDomainHints; n > 0 {
				a.Note("repeat this for the account's other domains (%d)", n)
			}
		}
	}
}

// senderHint explains why a search by sender may have found nothing, such as that the From header is not recorded.
func senderHint(ctx context.Context, a *cli.App, f *historyFlags) string {
	if f.from == "" || f.from == "<>" {
		return ""
	}
	var me wire.Me
	if cl, err := a.Client(); err == nil {
		me, _ = cl.Me(ctx) // after an error, the hint is that for envelope senders
	}
	return ". " + historyview.SenderHint(me.HistoryFrom)
}

// unknownDomainHint returns a hint if the recipient domain in the search belongs to no customer, since it may be
// misspelled.
func unknownDomainHint(ctx context.Context, a *cli.App, f *historyFlags) string {
	_, name, _ := strings.Cut(f.to, "@")
	d, err := mail.ParseDomain(idn.ToASCII(strings.Trim(cmp.Or(f.domain, name), "@<> ")))
	if err != nil {
		return ""
	}
	cl, err := a.Client()
	if err == nil {
		_, err = cl.Domain(ctx, d)
	}
	if mail.KindOf(err) == mail.NotFound {
		return fmt.Sprintf("; %s is not a customer domain", d)
	}
	return ""
}

// historyBatchSize is the number of records that are buffered before printing, so that attempts for the same
// message can be merged into one row.
const historyBatchSize = 1000

func searchHistory(ctx context.Context, a *cli.App, f *historyFlags, limit int) (n int, err error) {
	filter, err := f.filter(time.Now())
	if err != nil {
		return 0, err
	}
	cl, err := a.Client()
	if err != nil {
		return 0, err
	}
	if !a.JSON() && !a.CSV() {
		return printHistoryTable(ctx, a, cl, filter, limit)
	}
	t := a.Table(historyview.CSVHeader()...)
	var newest time.Time
	for r, err := range cl.History(ctx, filter, cli.PageFor(limit)) {
		if err != nil {
			return n, cmp.Or(t.Flush(), err)
		}
		if n++; n == 1 {
			newest = r.Time
		}
		if limit > 0 && n > limit {
			err := t.Flush()
			printNextPageHint(a, newest, r.Time)
			return n, err
		}
		if a.JSON() {
			err = a.PrintJSON(r)
		} else {
			t.Row(historyview.CSVRow(&r, time.Local, output.Duration)...)
		}
		if err = cmp.Or(err, t.Err); err != nil {
			return n, err
		}
	}
	return n, t.Flush()
}

// printHistoryTable prints one row for each message, with its attempts merged, and returns the number of rows.
func printHistoryTable(ctx context.Context, a *cli.App, cl *client.Client, filter wire.HistoryFilter, limit int) (n int, err error) {
	columns := []string{"TIME", "ID", "~FROM", "~TO", ">SIZE", "OUTCOME"}
	if filter.Subject != "" {
		columns = append(columns, "SUBJECT")
	}
	t := a.Table(columns...)
	addRows := func(groups []wire.MergedHistoryRow) error {
		for _, r := range groups {
			cells := []string{output.Timestamp(r.Time), r.ID, historyview.Sender(&r.HistoryRow), a.Recipients(r.Recipients),
				a.OptionalSize(r.Size), formatGroupOutcome(a, &r), r.Subject}
			t.Row(cells[:len(columns)]...)
			t.Note(headerFromLabel, historyview.OtherFrom(r.Sender, r.HeaderFrom))
		}
		n += len(groups)
		return t.Err // for example, a closed pipe
	}
	if limit > 0 {
		page, err := cl.MergedHistory(ctx, filter, "", limit)
		if err = cmp.Or(addRows(page.Rows), err, t.Flush()); err == nil && page.Next != "" && n > 0 {
			printNextPageHint(a, page.Rows[0].Time, page.Until)
		}
		return n, err
	}
	var rows []wire.HistoryRow
	for r, readErr := range cl.History(ctx, filter, client.Page{}) {
		if err = readErr; err != nil {
			break
		}
		if rows = append(rows, r); len(rows) == historyBatchSize {
			if err := addRows(wire.MergeHistory(rows)); err != nil {
				return n, err
			}
			rows = rows[:0]
		}
	}
	err = cmp.Or(addRows(wire.MergeHistory(rows)), err, t.Flush())
	return n, err
}

// printNextPageHint explains how to see further results. During a flood, the whole page may fall within one second,
// and --until would then repeat it.
func printNextPageHint(a *cli.App, newest, until time.Time) {
	if output.Timestamp(newest) == output.Timestamp(until) {
		a.Note("more results exist, including some in the same second; use --limit 0 to show all")
		return
	}
	a.Note("more results exist; use --limit 0 to show all, or --until %q for the next page", output.Timestamp(until))
}

// formatGroupOutcome is like formatOutcome, but adds how often the message was deferred earlier.
func formatGroupOutcome(a *cli.App, r *wire.MergedHistoryRow) string {
	earlierDeferrals := r.PutOffs
	if r.IsDeferred() {
		earlierDeferrals--
	}
	if earlierDeferrals <= 0 {
		return formatOutcome(a, &r.HistoryRow)
	}
	return fmt.Sprintf("deferred %s since %s; %s", output.Plural(r.PutOffs, "time"), output.Timestamp(r.Since), formatOutcome(a, &r.HistoryRow))
}

func historyShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "show ID...",
		Short:   "Show the full history of a message or a rejected attempt",
		Example: `  bsmtpd history show 000000000S002`,
		Args:    cli.OneOrMoreArgs("ID"),
		RunE: a.WithClient(func(c *cobra.Command, ids []string, cl *client.Client) error {
			for i, id := range ids {
				details, err := cl.MessageHistory(c.Context(), id)
				if err != nil {
					return err
				}
				for j := range details.Rows {
					if a.JSON() {
						err = a.PrintJSON(details.Rows[j])
					} else {
						if i+j > 0 {
							a.Println()
						}
						err = showAttempt(c.Context(), a, cl, &details.Rows[j])
					}
					if err != nil {
						return err
					}
				}
			}
			return nil
		}),
	}
}

func showAttempt(ctx context.Context, a *cli.App, cl *client.Client, r *wire.HistoryRow) error {
	p := a.Sheet()
	p.Line("ID", r.ID)
	p.Line("account", string(r.Account))
	if r.Times > 0 {
		p.Line("attempts", fmt.Sprintf("%d similar attempts from %s to %s (too many to record individually)", r.Times, output.Timestamp(*r.First), output.Timestamp(r.Time)))
	} else {
		p.Line("sender", r.Sender)
		p.Line(headerFromLabel, strings.Join(r.HeaderFrom, ", "))
	}
	for _, to := range r.Recipients {
		p.Line("recipient", to)
	}
	p.Line("Message-ID", r.MessageID)
	p.Line("subject", r.Subject)
	p.Line(p.Label("client", "came from"), strings.TrimSpace(r.Client+" "+output.Parenthesize(r.Helo)))
	p.Line("size", a.OptionalSize(r.Size))
	verdict := r.Verdict
	if r.Score != 0 {
		verdict += fmt.Sprintf(", score %.2f", r.Score)
	}
	p.Line("verdict", verdict)
	p.WrappedLine("  reason", r.Reason)
	p.WrappedLine(p.Label("  SMTP reply", "  sender was told"), r.Reply)
	p.Line("report", reportLabels[r.Report])
	for _, domain := range r.Mirrored {
		p.Line("deliver again", fmt.Sprintf("bsmtpd mirror send %s --id %s", domain, r.ID))
	}
	if err := p.Flush(); err != nil {
		return err
	}
	a.Println()
	columns := []string{a.Label("TIME", "AT"), a.Label("EVENT", "WHAT HAPPENED")}
	namesRecipients := func(e wire.HistoryEvent) bool { return e.What == "skipped" || len(e.Recipients) < len(r.Recipients) }
	if slices.ContainsFunc(r.Events, namesRecipients) {
		columns = append(columns, "TO")
	}
	t := a.Table(columns...)
	addRow := func(cells ...string) { t.Row(cells[:len(columns)]...) }
	firstEvent := "accepted"
	if r.State == "refused" {
		firstEvent = "rejected"
		if r.Verdict == "defer" {
			firstEvent = "deferred"
		}
	} else if r.Verdict == "quarantine" {
		firstEvent = "accepted and quarantined"
	}
	events := slices.Concat([]wire.HistoryEvent{{Time: r.Time, What: firstEvent}}, r.Events, r.Holds, r.Tries)
	slices.SortStableFunc(events, func(a, b wire.HistoryEvent) int { return a.Time.Compare(b.Time) })
	for _, e := range events {
		to := ""
		if namesRecipients(e) {
			to = strings.Join(e.Recipients, " ")
		}
		addRow(output.Timestamp(e.Time), formatHistoryEvent(&e), to)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if next := nextStep(r); next != "" {
		a.Println(next)
	}
	if commands := allowAttachmentCommands(ctx, cl, r); len(commands) > 0 {
		a.Println("To allow this type of attachment from all senders:")
		for _, command := range commands {
			a.Println("  " + command)
		}
	}
	return nil
}

// maxAllowCommands limits the commands suggested for a message with many recipient domains.
const maxAllowCommands = 5

// allowAttachmentCommands returns the commands that would let the recipients receive the attachment types for which
// the message was quarantined or rejected.
func allowAttachmentCommands(ctx context.Context, cl *client.Client, r *wire.HistoryRow) (out []string) {
	isBlocked := r.State == "quarantined" || r.State == "refused"
	if !isBlocked || r.Cause != "file" || len(r.Settings) == 0 {
		return nil
	}
	flags := ""
	for _, key := range r.Settings {
		flags += " --" + key + " off"
	}
	for _, to := range r.Recipients {
		domain := mail.Address(to).Domain()
		command := "bsmtpd domain set " + string(domain) + flags
		if _, err := cl.Domain(ctx, domain); err != nil { // a provider domain, for which the account's settings apply
			command = "bsmtpd account set " + string(r.Account) + flags
		}
		if !slices.Contains(out, command) && len(out) < maxAllowCommands {
			out = append(out, command)
		}
	}
	return out
}

// nextStep returns advice on what the operator can do with the message, or "" if there is none.
func nextStep(r *wire.HistoryRow) string {
	switch r.State {
	case "waiting":
		if r.InJunk {
			return "Filed in the Junk folder of the mailbox."
		}
		if r.InMailbox {
			return "Stored in the mailbox until the customer fetches or deletes it."
		}
		if r.OnHold {
			return "On hold. For the reason, run: bsmtpd queue show " + r.ID
		}
		return "Still queued. For the reason, run: bsmtpd queue show " + r.ID
	case "quarantined":
		if r.Barred != "" {
			return "You cannot release this message: " + output.Sanitize(r.Barred)
		}
		return "To release it: bsmtpd quarantine release " + r.ID
	case "returned", "removed":
		if len(r.RecipientsWithEvent("deleted", "collected", "delivered", "forwarded")) == len(r.Recipients) {
			return "" // no recipient's copy is in the trash
		}
		return "To requeue it while it is still in the trash: bsmtpd queue requeue " + r.ID
	}
	return ""
}
