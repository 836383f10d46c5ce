package tracking

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// HistoryHandler serves the message history.
type HistoryHandler struct {
	Node         Node
	KeepSubjects func() bool // the setting history.subjects

	Mirror Mirror // nil if mirrors are unavailable
	Votes  Votes

	ReleaseGuard *queues.ReleaseGuard
	Search       *queues.Search
	Streams      *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *HistoryHandler) Register(a huma.API) {
	byCaller := endpoint.NewGroup(a, "history").ForAccount(endpoint.ByCaller)
	byCaller.ForMailboxUser().WithReadScope().Handle("GET", "/history", "search-history",
		"Search inbound and outbound mail history, including rejected attempts, newest first, as JSON lines of HistoryRow", h.searchHistory)
	byCaller.ForMailboxUser().WithReadScope().Handle("GET", "/history/{id}", "get-history", "Get a history entry with all its events", h.getHistory)
	byCaller.WithReadScope().Handle("GET", "/history/stats", "get-filter-stats", "Count inbound mail by filter verdict and day", h.getFilterStats)
	byCaller.ForMailboxUser().Handle("PUT", "/history/{id}/report", "report-history",
		"Report a received message as spam or not spam, or withdraw the report", h.reportHistory)
}

func (h *HistoryHandler) searchHistory(ctx context.Context, in *struct {
	wire.HistoryFilter
	After string `query:"after" doc:"pagination cursor: continue after this entry (ID:ACCOUNT)"`
	Limit int    `query:"limit" minimum:"0" doc:"maximum number of entries; 0 means no limit"`
}) (*huma.StreamResponse, error) {
	q, err := h.buildQuery(endpoint.CallerOf(ctx), &in.HistoryFilter)
	if err != nil {
		return nil, err
	}
	NewView(h.Node.Directory(), h.Node.History(), endpoint.CallerOf(ctx)).Restrict(q)
	cursor, err := parseHistoryCursor(in.After)
	if err != nil {
		return nil, err
	}
	return h.Streams.Stream(func(emit func(any) error) error {
		corrupt := 0
		for remaining := in.Limit; ctx.Err() == nil; {
			pageSize := endpoint.PageSize
			if in.Limit > 0 {
				pageSize = min(pageSize, remaining)
			}
			page, err := h.ReaderFor(endpoint.CallerOf(ctx)).Search(q, cursor, pageSize)
			if err != nil {
				return err
			}
			for i := range page.Entries {
				if err := emit(h.historyRow(endpoint.CallerOf(ctx), q, &page.Entries[i])); err != nil {
					return err
				}
				remaining--
			}
			corrupt += page.Damaged
			if cursor = page.Next; !page.More || in.Limit > 0 && remaining == 0 {
				break
			}
		}
		if corrupt > 0 {
			return mail.Failf(mail.Broken, "skipped %d corrupt history entries", corrupt)
		}
		return ctx.Err()
	}), nil
}

// ReaderFor returns a reader of the history that shows the quoted content that a caller may read.
func (h *HistoryHandler) ReaderFor(c endpoint.Caller) history.Reader {
	return h.Node.History().ShowingContent(c.CanReadHistoryOf)
}

func parseHistoryCursor(text string) (c history.Cursor, err error) {
	if text == "" {
		return c, nil
	}
	attemptID, login, _ := strings.Cut(text, queues.CursorSep)
	if c.AttemptID, err = history.ParseAttemptID(attemptID); err == nil && login != "" {
		c.Login, err = mail.ParseLogin(login)
	}
	if err != nil {
		return c, mail.InvalidField("after", "invalid cursor %q; use the ID:ACCOUNT of the last entry on the previous page", text)
	}
	return c, nil
}

// buildQuery converts a filter to a history query that is restricted to the accounts that the caller may see.
func (h *HistoryHandler) buildQuery(c endpoint.Caller, f *wire.HistoryFilter) (*history.Query, error) {
	login, err := h.selectAccount(c, f.Account)
	if err != nil {
		return nil, err
	}
	q := &history.Query{AllAccounts: login == "", Login: login, Since: mail.At(f.Since), Until: mail.At(f.Until),
		From: queues.SearchPattern(f.From), To: queues.SearchPattern(f.To), FromOrTo: queues.SearchPattern(f.Whom)}
	if f.Domain != "" {
		if q.Domain, err = endpoint.ParseDomain(f.Domain); err != nil {
			return nil, err
		}
	}
	for _, name := range f.Verdict {
		v, err := history.ParseVerdict(name)
		if err != nil {
			return nil, err
		}
		q.Verdicts |= 1 << v
	}
	if f.Client != "" {
		if q.Client, err = parseNetwork(f.Client); err != nil {
			return nil, err
		}
	}
	if q.State, err = history.ParseState(f.State); err != nil {
		return nil, err
	}
	switch f.Way {
	case "received":
		q.Direction = history.Inbound
	case "sent":
		q.Direction = history.Outbound
	}
	if err := h.addHeaderConditions(c, f, q); err != nil {
		return nil, err
	}
	h.MatchHeaderFrom(c, q)
	if c.Account != "" && q.Subject != "" { // see Caller.CanReadContent
		return q, nil
	}
	return q, h.SelectLogins(q)
}

// addHeaderConditions adds the filter's Message-ID and subject to q.
func (h *HistoryHandler) addHeaderConditions(c endpoint.Caller, f *wire.HistoryFilter, q *history.Query) error {
	q.MessageID, q.Subject = mail.NormalizeMessageID(f.MessageID), mail.NormalizeSubject(f.Subject)
	switch {
	case f.MessageID != "" && q.MessageID == "":
		return mail.Failf(mail.Invalid, "%q is not a Message-ID; use a form such as <1234@example.com>", f.MessageID)
	case f.Subject == "":
		return nil
	case !h.KeepSubjects():
		return mail.Fail(mail.Invalid, "subjects are not recorded in the history; an operator can enable that with the setting history.subjects")
	case !c.CanReadHistoryOf(c.Account):
		return mail.Fail(mail.Denied, "subjects are message content, which "+c.Name+" may not search")
	case q.Subject == "":
		return mail.Fail(mail.Invalid, "the subject to search for is blank")
	}
	return nil
}

// parseNetwork parses an IP address or a CIDR network.
func parseNetwork(text string) (netip.Prefix, error) {
	if ip, err := netip.ParseAddr(text); err == nil {
		ip = ip.Unmap().WithZone("")
		return netip.PrefixFrom(ip, ip.BitLen()), nil
	}
	net, err := netip.ParsePrefix(text)
	if err != nil {
		return net, mail.InvalidField("client", "%q is not an IP address or a network such as 192.0.2.0/24", text)
	}
	return net.Masked(), nil
}

// SelectLogins completes the logins that a query searches. A search of one account covers its user mailboxes.
func (h *HistoryHandler) SelectLogins(q *history.Query) (err error) {
	if err = h.narrowToAccount(q); err == nil && !q.AllAccounts {
		q.Mailboxes, err = h.Node.Directory().MailboxLogins(q.Login)
	}
	return err
}

// narrowToAccount restricts a search of all accounts to one account if the query's domain or recipient belongs to
// it. The search then reads only about a thousandth of the history.
func (h *HistoryHandler) narrowToAccount(q *history.Query) error {
	if !q.AllAccounts || q.Direction == history.Outbound || q.MessageID != "" { // a Message-ID has its own index
		return nil
	}
	dir := h.Node.Directory()
	if q.Domain != "" {
		d, err := dir.Domain(q.Domain)
		if err != nil || d == nil || h.isRecentlyAdded(d) {
			return endpoint.IgnoreCorrupt(err)
		}
		q.AllAccounts, q.Login = false, d.Login
		return nil
	}
	if to := q.To.ExactAddress(); to != "" {
		d, err := dir.Lookup(to)
		if err != nil || d.Kind != directory.Customer && d.Kind != directory.Mailbox {
			return endpoint.IgnoreCorrupt(err)
		}
		if domain, err := dir.DomainFor(to.Domain()); err == nil && domain != nil && h.isRecentlyAdded(domain) {
			return nil
		}
		q.AllAccounts, q.Login = false, d.Account.Login
	}
	return nil
}

// isRecentlyAdded reports whether a domain was added in the last seven days. The history may then contain earlier
// rejections for it, which belong to no account.
func (h *HistoryHandler) isRecentlyAdded(d *directory.Domain) bool {
	return h.Node.Now().Sub(d.Created) < 7*24*time.Hour
}

func (h *HistoryHandler) getHistory(ctx context.Context, in *struct {
	ID string `path:"id" doc:"ID of a message or a rejected attempt"`
}) (*endpoint.Response[wire.History], error) {
	attemptID, err := history.ParseAttemptID(in.ID)
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	account := endpoint.CallerOf(ctx).Account
	mailboxes, err := h.Node.Directory().MailboxLogins(account)
	if err != nil {
		return nil, err
	}
	entries, err := h.ReaderFor(endpoint.CallerOf(ctx)).Lookup(attemptID, account, mailboxes...)
	if err != nil {
		return nil, err
	}
	var out wire.History
	view := NewView(h.Node.Directory(), h.Node.History(), endpoint.CallerOf(ctx))
	for i := range entries {
		if !view.FilterEntry(&entries[i]) {
			continue
		}
		row := h.historyRow(endpoint.CallerOf(ctx), nil, &entries[i])
		if row.Holds, err = h.holdEvents(endpoint.CallerOf(ctx), &entries[i]); err != nil {
			return nil, err
		}
		if row.Tries, err = h.attemptEvents(ctx, &entries[i], row); err != nil {
			return nil, err
		}
		if row.Mirrored, err = h.mirroredDomains(&entries[i], &row); err != nil {
			return nil, err
		}
		if entries[i].State == history.StateQuarantined {
			if row.Barred, err = h.ReleaseGuard.HistoryDenialReason(endpoint.CallerOf(ctx), &entries[i]); err != nil {
				return nil, err
			}
		}
		h.addReport(endpoint.CallerOf(ctx), &entries[i], &row)
		out.Rows = append(out.Rows, row)
	}
	if len(out.Rows) == 0 {
		return nil, mail.Failf(mail.NotFound, "history entry %s not found: it has expired, the mail did not belong to a customer, or the account has been removed", attemptID)
	}
	return endpoint.Respond(out), nil
}

// mirroredDomains returns the domains in which a message was delivered and whose mirror has a copy of it.
func (h *HistoryHandler) mirroredDomains(e *history.Entry, row *wire.HistoryRow) (out []mail.Domain, err error) {
	if h.Mirror == nil || e.Outbound {
		return nil, nil
	}
	seen := map[mail.Domain]bool{}
	for _, to := range row.RecipientsWithEvent("delivered", "collected") {
		domain, err := h.Node.Directory().HostedName(mail.Address(to).Domain())
		if err != nil || seen[domain] {
			continue
		}
		seen[domain] = true
		var copies []catalog.Copy
		m, err := h.Mirror.Catalog().Mirror(e.Login, domain)
		if m != nil {
			copies, err = h.Mirror.Catalog().CopiesOf(m.Ref(), e, h.Node.Now())
		}
		if endpoint.IgnoreCorrupt(err) != nil {
			return nil, err
		}
		if len(copies) > 0 {
			out = append(out, domain)
		}
	}
	return out, nil
}

// historyRow converts a history entry for a caller. q is the search that found it, or nil.
func (h *HistoryHandler) historyRow(c endpoint.Caller, q *history.Query, e *history.Entry) wire.HistoryRow {
	out := h.Row(e)
	HideStaffReasons(c, &out)
	out.HeaderFrom = h.HeaderFrom(c, q, e)
	if h.KeepSubjects() && c.CanReadHistoryOf(e.Login) {
		out.Subject = e.Headers.Subject
	}
	return out
}

// Row converts a history entry, without the subject and From. It sets InMailbox, InJunk and the hold from the spool,
// because the history does not distinguish a mailbox from a queue, and records no holds.
func (h *HistoryHandler) Row(e *history.Entry) wire.HistoryRow {
	out := EntryToWire(e)
	if e.State == history.StateWaiting {
		queues, err := h.Node.Spool().QueuesContaining(e.AttemptID.ID) // a spool error must not make the history unavailable
		isStored := err == nil && !e.Outbound && slices.Contains(queues, spool.MailboxQueue(e.Login))
		out.InMailbox = isStored && !slices.Contains(queues, spool.AccountQueue(e.Login))
		h.addHolds(&out, e, queues)
	}
	out.InJunk = out.InMailbox && e.Verdict == history.Tag && h.isInJunk(spool.Item{Queue: spool.MailboxQueue(e.Login), ID: e.AttemptID.ID})
	return out
}

// isInJunk reports whether the filter filed a message in Junk, and the user has not moved it.
func (h *HistoryHandler) isInJunk(it spool.Item) bool {
	if copies, err := h.Node.Folders().Locations(it); err != nil || len(copies) > 0 {
		return slices.ContainsFunc(copies, func(l folders.Location) bool { return l.Entry.AutoFiled })
	}
	m, ok, err := h.Node.Spool().Message(it.Queue, it.ID) // a mailbox has no folders until it is first opened
	return err == nil && ok && m.IsJunk()
}

// EntryToWire converts a history entry to its API form, without the subject and From.
func EntryToWire(e *history.Entry) wire.HistoryRow {
	out := wire.HistoryRow{ID: e.AttemptID.String(), Time: e.At.Std(), Account: e.Login, Sent: e.Outbound, Sender: string(e.From), Recipients: addressStrings(e.To), Helo: e.Helo, Size: e.Size, MessageID: e.Headers.MessageID,
		Verdict: e.Verdict.String(), Score: float64(e.Score) / 100, Reason: e.Reason, Reply: e.Reply, State: e.State.String(), Times: e.Count}
	why := policy.ExplainAttempt(&e.Attempt)
	if e.Verdict != history.Accept {
		out.Cause = why.Cause.Public()
	}
	out.Settings = why.Files
	out.Signals = queues.SignalsToWire(why.Signals)
	out.Callout = why.Callout
	if e.From.IsNull() && e.Count == 0 {
		out.Sender = wire.NullSender
	}
	if out.Recipients == nil {
		out.Recipients = []string{}
	}
	if e.Client.IsValid() {
		out.Client = e.Client.String()
	}
	if e.Count > 0 {
		first := (e.At - mail.Time(e.Duration)).Std()
		out.First = &first
		if net, err := e.Client.Prefix(int(e.PrefixBits)); err == nil && net.IsValid() {
			out.Client = net.String()
		}
	}
	for _, event := range e.Events {
		out.Events = append(out.Events, eventToWire(&event))
	}
	return out
}

func eventToWire(e *history.Event) wire.HistoryEvent {
	note := e.Explain()
	out := wire.HistoryEvent{Time: e.At.Std(), What: e.Kind.String(), Recipients: addressStrings(e.To), By: e.By, Words: e.Text,
		Meaning: note.Kind.String(), Value: note.Value, Quote: note.Quote}
	if e.Kind == history.Bounced {
		out.Failure = queues.FailureToWire(e.Fault)
		out.Words = e.Fault.Display(out.Words)
		out.Quote = e.Fault.Display(out.Quote)
	}
	return out
}

func addressStrings(addrs []mail.Address) (out []string) {
	for _, a := range addrs {
		out = append(out, string(a))
	}
	return out
}
