package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/historyview"
	"bsmtpd/api/queues"
	"bsmtpd/api/topology"
	"bsmtpd/api/tracking"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// FindHandler searches for customers and other objects by free text.
type FindHandler struct {
	Node Node

	Accounts  *accounts.Handler
	Addresses *topology.Addresses
	Explain   *ExplainHandler
	History   *tracking.HistoryHandler
	Search    *queues.Search
}

// RegisterFind adds the search endpoints to the API.
func (h *FindHandler) RegisterFind(a huma.API) {
	endpoint.NewGroup(a, "messages").WithReadScope().Handle("GET", "/find", "find",
		"Search for customers and recent messages by email address, domain, login, IP address, queue ID or Message-ID", h.findAny)
}

// Limits for search results.
const (
	maxHits        = 10   // per search: messages by sender, messages by recipient, accounts
	maxAttemptScan = 1000 // history entries per search; a deferred message can have many attempts
)

// finder collects the results of one free-text search.
type finder struct {
	ctx context.Context
	h   *FindHandler
	dir directory.Reader
	wire.SearchResults
}

func (h *FindHandler) findAny(ctx context.Context, in *struct {
	Query string `query:"q" required:"true" maxLength:"1000" doc:"an email address, domain, login, customer name or reference, IP address, queue ID or Message-ID"`
}) (*endpoint.Response[wire.SearchResults], error) {
	text := strings.Trim(endpoint.ExtractAddress(in.Query), "<>\"', ")
	f := &finder{ctx: ctx, h: h, dir: h.Node.Directory(), Query: text, Hits: []wire.Hit{}, Looked: []string{}}
	if text == "" {
		return nil, mail.InvalidField("q", "specify an email address, domain, login, IP address, queue ID or Message-ID")
	}
	err := f.findWithMessageID(in.Query, text)
	if ip, perr := netip.ParseAddr(text); perr == nil && h.isSourceIP(ctx, ip.Unmap()) {
		f.Ours = true
		f.addHint("Complaints about any customer's mail can name this IP address. " +
			"To identify the customer from the message headers, run: bsmtpd header check FILE")
	}
	if endpoint.IsFatal(err) { // a corrupt record does not hide the other results
		return nil, err
	}
	return endpoint.Respond(f.SearchResults), nil
}

// isSourceIP reports whether ip is one of the cluster's source IPs for pushes or outbound mail. Unreachable nodes
// are not included.
func (h *FindHandler) isSourceIP(ctx context.Context, ip netip.Addr) bool {
	members, err := h.Addresses.MemberPools(ctx)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(members, func(m wire.ClusterMember) bool {
		return slices.Contains(m.Sources, ip) || slices.ContainsFunc(m.Pool, func(a wire.PoolAddress) bool { return a.Address == ip })
	})
}

// findWithMessageID searches for text, which was extracted from query, both as a Message-ID and as anything else. A
// Message-ID looks like an email address and is chosen by the sender, so it ends the search only if query has it in
// angle brackets.
func (f *finder) findWithMessageID(query, text string) error {
	bracketed := strings.Contains(query, "<")
	if !bracketed {
		query = text
	}
	id := mail.NormalizeMessageID(query)
	byID := &finder{ctx: f.ctx, h: f.h, dir: f.dir}
	if id != "" {
		if err := byID.searchHistory("messages with the Message-ID "+id, &history.Query{MessageID: id}, params{"message_id": id}); err != nil {
			return err
		}
	}
	var err error
	if !bracketed || len(byID.Hits) == 0 {
		err = f.find(text)
	}
	if len(byID.Hits) > 0 && len(f.Hits) == 0 {
		f.Else = nil // these suggestions are for a search without results
	}
	if len(byID.Hits) > 0 || strings.Contains(text, "@") && !strings.HasPrefix(text, "@") {
		f.Looked = append(f.Looked, byID.Looked...)
	}
	f.More = append(f.More, byID.More...)
	for _, hit := range byID.Hits {
		f.addMessageHit(hit)
	}
	return err
}

func (f *finder) find(text string) error {
	if id, err := history.ParseAttemptID(strings.ToUpper(text)); err == nil {
		f.addSearched("a message or rejected attempt with ID " + id.String())
		if err := f.findMessage(id); err != nil || len(f.Hits) > 0 {
			return err
		}
	}
	if login, found, err := f.dir.LoginForRADIUSName(text); endpoint.IsFatal(err) {
		return err
	} else if found {
		defer func() { // last, because another match says more about the account
			if len(f.Hits) == 0 {
				f.Else = nil // these suggestions are for a search without results
			}
			f.addAccount(login, "has the RADIUS name "+text)
		}()
	}
	if ip, err := netip.ParseAddr(text); err == nil {
		return f.findIP(ip.Unmap())
	}
	if name := strings.TrimPrefix(text, "@"); !strings.Contains(name, "@") && strings.Contains(name, ".") {
		if d, err := mail.ParseDomain(idn.ToASCII(name)); err == nil {
			if err := f.findDomain(d); err != nil || strings.HasPrefix(text, "@") {
				return err
			}
			if slices.ContainsFunc(f.Hits, func(h wire.Hit) bool { return h.Kind == wire.HitAccount }) {
				return nil // "bsmtpd account show DOMAIN" needs the owner alone
			}
			return f.findByName(text)
		}
	}
	if strings.Contains(text, "@") {
		return f.findEmail(text)
	}
	return cmp.Or(f.findByPrefix(strings.ToLower(text)), f.findByName(text))
}

// findByName searches for customers whose name or reference contains text.
func (f *finder) findByName(text string) error {
	f.addSearched(fmt.Sprintf("a customer whose name or reference contains %q", text))
	found, err := f.dir.SearchNames(text, maxHits+1)
	if len(found) > maxHits {
		found = found[:maxHits]
		f.addMoreAccounts(text)
	}
	if len(found) > 0 && len(f.Hits) == 0 {
		f.Else = nil // these suggestions are for a search without results
	}
	for _, a := range found {
		reason := ""
		if a.Reference != "" {
			reason = "has the reference " + a.Reference
		}
		f.addAccount(a.Login, reason)
	}
	return err
}

// addMoreAccounts notes once that more customers match text.
func (f *finder) addMoreAccounts(text string) {
	if !slices.ContainsFunc(f.More, func(m wire.MoreHits) bool { return m.Kind == wire.HitAccount }) {
		f.More = append(f.More, wire.MoreHits{Kind: wire.HitAccount, Text: fmt.Sprintf("customers that match %q", text), Params: params{"text": text}})
	}
}

func (f *finder) addSearched(description string) { f.Looked = append(f.Looked, description) }
func (f *finder) addHint(description string)     { f.Else = append(f.Else, description) }

func (f *finder) addAccount(login mail.Login, reason string) {
	if a, _ := f.dir.Account(login); a != nil && a.IsMailbox() {
		login, reason = a.Owner, "has the mailbox "+string(a.PrimaryAddress())
	}
	if slices.ContainsFunc(f.Hits, func(h wire.Hit) bool { return h.Kind == wire.HitAccount && h.Name == string(login) }) {
		return
	}
	hit := wire.Hit{Kind: wire.HitAccount, Name: string(login), Text: reason}
	if a, _ := f.dir.Account(login); a != nil {
		hit.CustomerName = a.Name
	}
	f.Hits = append(f.Hits, hit)
}

// findMessage searches for an ID in the history, and then in the queues, because locally generated notices have no
// history entry.
func (f *finder) findMessage(id history.AttemptID) error {
	entries, err := f.h.History.ReaderFor(endpoint.CallerOf(f.ctx)).Lookup(id, "")
	if err != nil {
		return err
	}
	for i := range entries {
		f.addAttempt(f.row(nil, &entries[i]))
	}
	if len(entries) > 0 || id.Seq != 0 {
		return nil
	}
	hits, err := f.h.Search.ByID(endpoint.Caller{}, id.ID)
	if len(hits) > 0 {
		h := queues.ToQueueRow(&hits[0])
		f.Hits = append(f.Hits, wire.Hit{Kind: wire.HitMessage, Name: h.QueueID, Time: hits[0].Arrived.Std(), Sender: h.Sender, Account: h.Account,
			State: h.QueueName, OnHold: h.QueueName == wire.StateHold})
	}
	if err == nil && len(hits) == 0 {
		f.addHint("The message may be older than the history retention period. Check the server logs.")
	}
	return err
}

// row converts a history entry, with the From addresses that the caller may see. q is the search that found it, or nil.
func (f *finder) row(q *history.Query, e *history.Entry) wire.HistoryRow {
	row := f.h.History.Row(e)
	row.HeaderFrom = f.h.History.HeaderFrom(endpoint.CallerOf(f.ctx), q, e)
	return row
}

func (f *finder) addAttempt(row wire.HistoryRow) {
	f.addMessageHit(wire.Hit{Kind: wire.HitMessage, Name: row.ID, Time: row.Time, Sender: row.Sender, Recipients: row.Recipients, Account: row.Account, State: row.State, Verdict: row.Verdict, Text: row.Reason,
		HeaderFrom: row.HeaderFrom, InMailbox: row.InMailbox, InJunk: row.InJunk, OnHold: row.OnHold})
}

// addMessageHit adds one copy of each message, and prefers one that is on hold.
func (f *finder) addMessageHit(hit wire.Hit) {
	switch i := slices.IndexFunc(f.Hits, func(h wire.Hit) bool { return h.Kind == wire.HitMessage && h.Name == hit.Name }); {
	case i < 0:
		f.Hits = append(f.Hits, hit)
	case hit.OnHold && !f.Hits[i].OnHold:
		f.Hits[i] = hit
	}
}

// params holds the query parameters of wire.MoreHits.
type params = map[string]string

// searchHistory adds the newest messages that match q to the results. It reads only one page of the history.
// all selects the same messages in GET /history.
func (f *finder) searchHistory(description string, q *history.Query, all params) error {
	q.AllAccounts = q.Login == ""
	f.h.History.MatchHeaderFrom(endpoint.CallerOf(f.ctx), q)
	f.addSearched(description)
	if err := f.h.History.SelectLogins(q); err != nil {
		return err
	}
	page, err := f.h.History.ReaderFor(endpoint.CallerOf(f.ctx)).Search(q, history.Cursor{}, maxAttemptScan)
	rows := make([]wire.HistoryRow, 0, len(page.Entries))
	for i := range page.Entries {
		rows = append(rows, f.row(q, &page.Entries[i]))
	}
	messages := wire.MergeHistory(rows)
	for _, m := range messages[:min(len(messages), maxHits)] {
		f.addAttempt(m.HistoryRow)
	}
	if page.More || len(messages) > maxHits {
		f.More = append(f.More, wire.MoreHits{Kind: wire.HitMessage, Text: description, Params: all, Partial: len(messages) <= maxHits})
	}
	return err
}

// addSenderHint explains why a search for a sender may have found nothing.
func (f *finder) addSenderHint() {
	f.addHint(historyview.SenderHint(f.h.History.FromAccess(endpoint.CallerOf(f.ctx))))
}

func (f *finder) findEmail(text string) error {
	a, err := mail.ParseAddress(idn.AddressToASCII(text))
	if err != nil {
		f.addSearched("an email address (invalid: " + err.Error() + ")")
		return f.findCorrespondent(text)
	}
	f.addSearched(fmt.Sprintf("a customer with the address %s", a))
	dest, err := f.dir.Lookup(a)
	if endpoint.IsFatal(err) {
		return err
	}
	if dest.User != nil {
		f.addAccount(dest.Account.Login, fmt.Sprintf("has the mailbox %s (login %s); %s", dest.User.PrimaryAddress(), dest.User.Login, f.describeRecipient(dest, a)))
	} else if dest.Account != nil {
		f.addAccount(dest.Account.Login, f.describeRecipient(dest, a))
	}
	return f.findCorrespondent(string(a))
}

// findCorrespondent searches the history for an address, or part of one, as the recipient and as the sender.
func (f *finder) findCorrespondent(term string) error {
	pattern := queues.SearchPattern(term)
	if err := f.searchHistory("messages to "+term, &history.Query{To: pattern}, params{"to": term}); err != nil {
		return err
	}
	err := f.searchHistory("messages from "+term, &history.Query{From: pattern}, params{"from": term})
	if len(f.Hits) == 0 {
		f.addHint("If this is a Message-ID, also search for the sender or recipient. Mail that was rejected before DATA is recorded without its Message-ID.")
		f.addSenderHint()
	}
	return err
}

// describeRecipient returns the text for an account found by its email address, including the reason if mail for
// that address is rejected.
func (f *finder) describeRecipient(dest directory.Destination, a mail.Address) string {
	if res, err := f.h.Explain.Resolver.ResolveInbound(a); err == nil && res.IsOwn(dest) {
		decision, _ := f.h.Explain.decideRcpt(f.ctx, a, res) // after an error there is no refusal to describe
		if text := decision.describe(); text != "" {
			return text
		}
	}
	if u := dest.User; u != nil {
		return fmt.Sprintf("receives mail for %s in mailbox %s (user name %s)", a, u.PrimaryAddress(), u.Login)
	}
	return fmt.Sprintf("receives mail for %s", a)
}

// describeLogin returns the text for an account or user mailbox that was found by its login.
func describeLogin(a *directory.Account) string {
	if !a.IsMailbox() {
		return ""
	}
	return fmt.Sprintf("is the mailbox %s of account %s", a.PrimaryAddress(), a.Owner)
}

func (f *finder) findDomain(d mail.Domain) error {
	f.addSearched("a customer with the domain " + string(d))
	record, err := f.dir.DomainFor(d)
	if endpoint.IsFatal(err) {
		return err
	}
	if record != nil {
		f.addAccount(record.Login, "owns "+string(d))
		return nil
	}
	if login, err := mail.ParseLogin(string(d)); err == nil { // a login may contain dots
		if a, err := f.dir.Account(login); err == nil && a != nil {
			f.addAccount(login, describeLogin(a))
			return nil
		}
	}
	f.addSearched("queued mail for " + string(d))
	if q, ok, err := f.h.Node.Spool().Queue(spool.OutboundQueue(d)); err != nil {
		return err
	} else if ok && q.Messages > 0 {
		f.Hits = append(f.Hits, wire.Hit{Kind: wire.HitQueue, Name: string(q.Name), Text: endpoint.Plural(int(q.Messages), "message")})
	}
	if err := f.searchHistory("messages from @"+string(d), &history.Query{From: history.NewPattern("@" + string(d))}, params{"from": "@" + string(d)}); err != nil {
		return err
	}
	if err := f.searchHistory("outbound messages to @"+string(d), &history.Query{To: history.NewPattern("@" + string(d)), Direction: history.Outbound},
		params{"to": "@" + string(d), "way": "sent"}); err != nil || len(f.Hits) > 0 {
		return err
	}
	return f.findParentDomain(d)
}

// findParentDomain searches for the customer who owns a parent domain of host, because bounces and logs contain
// hostnames such as mail.jansen.example.
func (f *finder) findParentDomain(host mail.Domain) error {
	for _, d, more := strings.Cut(string(host), "."); more && strings.Contains(d, "."); _, d, more = strings.Cut(d, ".") {
		record, err := f.dir.Domain(mail.Domain(d))
		if endpoint.IsFatal(err) {
			return err
		}
		if record != nil {
			f.addAccount(record.Login, "owns "+d)
			return nil
		}
	}
	f.addSenderHint()
	return nil
}

func (f *finder) findIP(ip netip.Addr) error {
	f.addSearched("a customer with the IP address " + ip.String())
	login, err := f.dir.ByAddress(ip)
	if endpoint.IsFatal(err) {
		return err
	}
	if login != "" {
		f.addAccount(login, "has the IP address "+ip.String())
	}
	if c, registered, err := f.h.Node.Relay().ClientAt(ip); endpoint.IsFatal(err) {
		return err
	} else if registered {
		f.addAccount(c.Login, "has the sending server "+ip.String())
	}
	return f.searchHistory("messages received from "+ip.String(), &history.Query{Client: netip.PrefixFrom(ip, ip.BitLen())}, params{"client": ip.String()})
}

// findByPrefix searches for logins and domains that start with text.
func (f *finder) findByPrefix(text string) error {
	f.addSearched(fmt.Sprintf("a customer whose login begins with %q", text))
	login, err := mail.ParseLogin(text)
	if err != nil {
		f.addHint("This is not a valid login. Subjects are searched only in the quarantine and, with the setting history.subjects, in the history.")
		return nil
	}
	a, err := f.dir.Account(login)
	if endpoint.IsFatal(err) {
		return err
	}
	if a != nil {
		f.addAccount(login, describeLogin(a))
		return nil
	}
	more := false
	for a := range f.dir.Accounts(login, &err) {
		if !strings.HasPrefix(string(a.Login), text) {
			break
		}
		if len(f.Hits) == maxHits {
			more = true
			break
		}
		f.addAccount(a.Login, "")
	}
	if err != nil {
		return err
	}
	f.addSearched(fmt.Sprintf("domains that begin with %q", text))
	for d := range f.dir.Domains(mail.Domain(text), &err) {
		if !strings.HasPrefix(string(d.Name), text) {
			break
		}
		if len(f.Hits) >= 2*maxHits {
			more = true
			break
		}
		f.addAccount(d.Login, "owns "+string(d.Name))
	}
	if more {
		f.addMoreAccounts(text)
	}
	if len(f.Hits) == 0 {
		f.addHint("To match any part of a login or domain, search the customer list.")
	}
	return err
}
