package diagnose

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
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
	endpoint.Register(a, endpoint.Operation("GET", "/find", "messages", "find", "Search for customers and recent messages by email address, domain, login, IP address or queue ID", endpoint.ScopeRead), h.findAny)
}

// Bounds of what is found.
const (
	maxFound = 10   // messages from somebody, and to him; accounts
	maxTries = 1000 // attempts at them that are read: a server that is put off comes again and again
)

// search for whatever somebody has typed.
type seeking struct {
	h   *FindHandler
	dir directory.Reader
	wire.Found
}

func (h *FindHandler) findAny(ctx context.Context, in *struct {
	Query string `query:"q" required:"true" maxLength:"320" doc:"an email address, domain, login, IP address or queue ID"`
}) (*endpoint.Response[wire.Found], error) {
	text := strings.Trim(endpoint.ExtractAddress(in.Query), "<>\"', ")
	f := &seeking{h: h, dir: h.Node.Directory(), Found: wire.Found{Query: text, Hits: []wire.Hit{}, Looked: []string{}}}
	if text == "" {
		return nil, mail.Fail(mail.Invalid, "q: specify an email address, domain, login, IP address or queue ID")
	}
	err := f.any(text)
	if ip, perr := netip.ParseAddr(text); perr == nil && h.sendsFrom(ctx, ip.Unmap()) {
		f.Ours = true
		f.elsewhere("Complaints about any customer's mail can name this IP address. " +
			"To identify the customer from the message headers, run: bsmtpd header check FILE")
	}
	if err != nil && mail.KindOf(err) != mail.Broken { // a damaged row hides nothing but itself
		return nil, err
	}
	return &endpoint.Response[wire.Found]{Body: f.Found}, nil
}

// sendsFrom reports whether mail leaves our servers from an address, to customers or to the world. Nodes that
// are not reached are left out.
func (h *FindHandler) sendsFrom(ctx context.Context, ip netip.Addr) bool {
	members, err := h.Addresses.MemberPools(ctx)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(members, func(m wire.ClusterMember) bool {
		return slices.Contains(m.Sources, ip) || slices.ContainsFunc(m.Pool, func(a wire.PoolAddress) bool { return a.Address == ip })
	})
}

func (f *seeking) any(text string) error {
	if place, err := history.ParseAttemptID(strings.ToUpper(text)); err == nil {
		f.looked("a message or rejected attempt with ID " + place.String())
		if err := f.message(place); err != nil || len(f.Hits) > 0 {
			return err
		}
	}
	if ip, err := netip.ParseAddr(text); err == nil {
		return f.address(ip.Unmap())
	}
	if strings.HasPrefix(text, "@") || !strings.Contains(text, "@") && strings.Contains(text, ".") {
		if d, err := mail.ParseDomain(idn.ToASCII(strings.TrimPrefix(text, "@"))); err == nil {
			return f.domain(d)
		}
	}
	if strings.Contains(text, "@") {
		return f.mailbox(text)
	}
	return f.name(strings.ToLower(text))
}

func (f *seeking) looked(what string)    { f.Looked = append(f.Looked, what) }
func (f *seeking) elsewhere(what string) { f.Else = append(f.Else, what) }

func (f *seeking) account(login mail.Login, why string) {
	if !slices.ContainsFunc(f.Hits, func(h wire.Hit) bool { return h.Kind == wire.HitAccount && h.Name == string(login) }) {
		f.Hits = append(f.Hits, wire.Hit{Kind: wire.HitAccount, Name: string(login), Text: why})
	}
}

// message finds one in the history, or in the queues: letters of our own have no history.
func (f *seeking) message(p history.AttemptID) error {
	rows, err := f.h.Node.History().Lookup(p, "")
	if err != nil {
		return err
	}
	if len(rows) > 0 {
		f.attempt(tracking.EntryToWire(&rows[0]))
		return nil
	}
	if p.Seq != 0 {
		return nil
	}
	hits, err := f.h.Search.ByID(endpoint.Caller{}, p.ID)
	if len(hits) > 0 {
		h := queues.ToQueueRow(&hits[0])
		f.Hits = append(f.Hits, wire.Hit{Kind: wire.HitMessage, Name: h.QueueID, Time: hits[0].Arrived.Std(), Sender: h.Sender, Account: h.Account, State: h.QueueName})
	}
	if err == nil && len(hits) == 0 {
		f.elsewhere("The message may be older than the history retention period. Check the server logs.")
	}
	return err
}

func (f *seeking) attempt(row wire.HistoryRow) {
	if slices.ContainsFunc(f.Hits, func(h wire.Hit) bool { return h.Kind == wire.HitMessage && h.Name == row.ID }) {
		return
	}
	f.Hits = append(f.Hits, wire.Hit{Kind: wire.HitMessage, Name: row.ID, Time: row.Time, Sender: row.Sender, Recipients: row.Recipients, Account: row.Account, State: row.State, Verdict: row.Verdict, Text: row.Reason})
}

// attempts gives the newest of a search, and looks no further than one stretch of the history.
func (f *seeking) attempts(what string, q *history.Query) error {
	q.AllAccounts = q.Login == ""
	f.looked(what)
	if err := f.h.History.NarrowToAccount(q); err != nil {
		return err
	}
	page, err := f.h.Node.History().Search(q, history.Cursor{}, maxTries)
	rows := make([]wire.HistoryRow, 0, len(page.Entries))
	for i := range page.Entries {
		rows = append(rows, tracking.EntryToWire(&page.Entries[i]))
	}
	messages := wire.Fold(rows)
	for _, m := range messages[:min(len(messages), maxFound)] {
		f.attempt(m.HistoryRow)
	}
	if err == nil && page.More && len(messages) < maxFound {
		f.elsewhere("Only recent history was searched. Use the History page to search further back.")
	}
	return err
}

// byAService is for who looks for the sender that people see: the history has that of the envelope.
const byAService = "Invoices and newsletters are often sent through a mailing service and are listed under its address. Search for the recipient instead."

func (f *seeking) mailbox(text string) error {
	a, err := mail.ParseAddress(idn.AddressToASCII(text))
	if err != nil {
		f.looked("an email address (invalid: " + err.Error() + ")")
		return nil
	}
	f.looked(fmt.Sprintf("a customer with the address %s", a))
	at, err := f.dir.Lookup(a)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	if at.Account != nil {
		f.account(at.Account.Login, f.his(at.Account, a))
	}
	if err := f.attempts("messages to "+string(a), &history.Query{To: history.NewPattern(string(a))}); err != nil {
		return err
	}
	err = f.attempts("messages from "+string(a), &history.Query{From: history.NewPattern(string(a))})
	if len(f.Hits) == 0 {
		f.elsewhere("If this is a Message-ID, search for the sender or recipient instead. Message-IDs are not recorded.")
		f.elsewhere(byAService)
	}
	return err
}

// his says whose an address is, and whether its mail is refused.
func (f *seeking) his(acct *directory.Account, a mail.Address) string {
	if n, err := f.h.Explain.nobodyAt(acct, a); err == nil && n != nil {
		return n.found + "; " + n.advice
	}
	return fmt.Sprintf("receives mail for %s", a)
}

func (f *seeking) domain(d mail.Domain) error {
	f.looked("a customer with the domain " + string(d))
	row, err := f.dir.Domain(d)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	if row != nil {
		f.account(row.Login, "owns "+string(d))
		return nil
	}
	if login, err := mail.ParseLogin(string(d)); err == nil { // logins may have dots
		if a, err := f.dir.Account(login); err == nil && a != nil {
			f.account(login, "")
			return nil
		}
	}
	f.looked("queued mail for " + string(d))
	if q, ok, err := f.h.Node.Spool().Queue(spool.OutboundQueue(d)); err != nil {
		return err
	} else if ok && q.Messages > 0 {
		f.Hits = append(f.Hits, wire.Hit{Kind: wire.HitQueue, Name: string(q.Name), Text: endpoint.Plural(int(q.Messages), "message")})
	}
	if err := f.attempts("messages from @"+string(d), &history.Query{From: history.NewPattern("@" + string(d))}); err != nil {
		return err
	}
	if err := f.attempts("outbound messages to @"+string(d), &history.Query{To: history.NewPattern("@" + string(d)), Direction: history.Outbound}); err != nil || len(f.Hits) > 0 {
		return err
	}
	return f.above(d)
}

// above finds whose domain a host name is in: bounces and logs name mail.jansen.example.
func (f *seeking) above(host mail.Domain) error {
	for _, d, more := strings.Cut(string(host), "."); more && strings.Contains(d, "."); _, d, more = strings.Cut(d, ".") {
		row, err := f.dir.Domain(mail.Domain(d))
		if err != nil && mail.KindOf(err) != mail.Broken {
			return err
		}
		if row != nil {
			f.account(row.Login, "owns "+d)
			return nil
		}
	}
	f.elsewhere(byAService)
	return nil
}

func (f *seeking) address(ip netip.Addr) error {
	f.looked("a customer with the IP address " + ip.String())
	login, err := f.dir.ByAddress(ip)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	if login != "" {
		f.account(login, "has the IP address "+ip.String())
	}
	if c, ours, err := f.h.Node.Relay().ByAddress(ip); err != nil && mail.KindOf(err) != mail.Broken {
		return err
	} else if ours {
		f.account(c.Login, "has the sending server "+ip.String())
	}
	return f.attempts("messages received from "+ip.String(), &history.Query{Client: netip.PrefixFrom(ip, ip.BitLen())})
}

// name finds logins, and domains, that begin so.
func (f *seeking) name(text string) error {
	f.looked(fmt.Sprintf("a customer whose login begins with %q", text))
	login, err := mail.ParseLogin(text)
	if err != nil {
		f.elsewhere("This is not a valid login. Subjects are private and are not searched.")
		return nil
	}
	a, err := f.dir.Account(login)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	if a != nil {
		f.account(login, "")
		return nil
	}
	for a := range f.dir.Accounts(login, &err) {
		if !strings.HasPrefix(string(a.Login), text) || len(f.Hits) == maxFound {
			break
		}
		f.account(a.Login, "")
	}
	if err != nil {
		return err
	}
	f.looked(fmt.Sprintf("domains that begin with %q", text))
	for d := range f.dir.Domains(mail.Domain(text), &err) {
		if !strings.HasPrefix(string(d.Name), text) || len(f.Hits) >= 2*maxFound {
			break
		}
		f.account(d.Login, "owns "+string(d.Name))
	}
	if len(f.Hits) == 0 {
		f.elsewhere("To match any part of a name, search the customer list.")
	}
	return err
}
