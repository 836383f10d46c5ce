package api

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func (s *Server) registerHistory(a huma.API) {
	const tag = "history"
	register(a, forAccount(ofCaller, call("GET", "/history", tag, "search-history",
		"Search inbound and outbound mail history, including rejected attempts, newest first, as JSON lines of HistoryRow", ScopeRead)), s.searchHistory)
	register(a, forAccount(ofCaller, call("GET", "/history/{id}", tag, "get-history", "Get a history entry with all its events", ScopeRead)), s.getHistory)
}

func (s *Server) searchHistory(ctx context.Context, in *struct {
	wire.HistoryFilter
	After string `query:"after" doc:"pagination cursor: continue after this entry (ID:ACCOUNT)"`
	Limit int    `query:"limit" minimum:"0" doc:"maximum number of entries; 0 means no limit"`
}) (*huma.StreamResponse, error) {
	q, err := s.historyQuery(callerOf(ctx), &in.HistoryFilter)
	if err != nil {
		return nil, err
	}
	at, err := historyCursor(in.After)
	if err != nil {
		return nil, err
	}
	return s.stream(func(emit func(any) error) error {
		damaged := 0
		for left := in.Limit; ctx.Err() == nil; {
			want := pageRows
			if in.Limit > 0 {
				want = min(want, left)
			}
			page, err := s.deps.Node.History().Search(q, at, want)
			if err != nil {
				return err
			}
			for i := range page.Entries {
				if s.hidesEntry(callerOf(ctx), &page.Entries[i]) {
					continue
				}
				if err := emit(s.historyRow(&page.Entries[i])); err != nil {
					return err
				}
				left--
			}
			damaged += page.Damaged
			if at = page.Next; !page.More || in.Limit > 0 && left == 0 {
				break
			}
		}
		if damaged > 0 {
			return mail.Fail(mail.Broken, fmt.Sprintf("skipped %d corrupt history entries", damaged))
		}
		return ctx.Err()
	}), nil
}

func historyCursor(text string) (c history.Cursor, err error) {
	if text == "" {
		return c, nil
	}
	place, login, _ := strings.Cut(text, cursorSep)
	if c.Place, err = history.ParsePlace(place); err == nil && login != "" {
		c.Login, err = mail.ParseLogin(login)
	}
	if err != nil {
		return c, mail.Fail(mail.Invalid, fmt.Sprintf("after: invalid cursor %q; use the ID:ACCOUNT of the last entry on the previous page", text))
	}
	return c, nil
}

// historyQuery finds nothing but what the caller sees.
func (s *Server) historyQuery(c Caller, f *wire.HistoryFilter) (*history.Query, error) {
	q := &history.Query{All: c.Account == "", Login: c.Account, From: history.NewPattern(idn.Address(pasted(f.From))), To: history.NewPattern(idn.Address(pasted(f.To))), Whom: history.NewPattern(idn.Address(pasted(f.Whom))),
		Since: mail.At(f.Since), Until: mail.At(f.Until)}
	if f.Account != "" {
		login, err := loginOf(string(f.Account))
		if err != nil {
			return nil, err
		}
		if !c.sees(login) {
			return nil, c.notHis()
		}
		q.All, q.Login = false, login
		if err := s.hasAccount(&wire.Filter{Account: login}); err != nil {
			return nil, err
		}
	}
	var err error
	if f.Domain != "" {
		if q.Domain, err = domainNameOf(f.Domain); err != nil {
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
		if q.Client, err = networkOf(f.Client); err != nil {
			return nil, err
		}
	}
	if q.State, err = history.ParseState(f.State); err != nil {
		return nil, err
	}
	switch f.Way {
	case "received":
		q.Way = history.Received
	case "sent":
		q.Way = history.Sent
	}
	return q, s.narrow(q)
}

// networkOf reads an address or a network.
func networkOf(text string) (netip.Prefix, error) {
	if ip, err := netip.ParseAddr(text); err == nil {
		ip = ip.Unmap().WithZone("")
		return netip.PrefixFrom(ip, ip.BitLen()), nil
	}
	net, err := netip.ParsePrefix(text)
	if err != nil {
		return net, mail.Fail(mail.Invalid, fmt.Sprintf("client: %q is not an IP address or a network such as 192.0.2.0/24", text))
	}
	return net.Masked(), nil
}

// narrow looks with one account alone where a domain or an address says whose it is: that is
// a thousandth of all.
func (s *Server) narrow(q *history.Query) error {
	if !q.All || q.Way == history.Sent {
		return nil
	}
	dir := s.deps.Node.Directory()
	if q.Domain != "" {
		d, err := dir.Domain(q.Domain)
		if err != nil || d == nil || s.newHere(d) {
			return passable(err)
		}
		q.All, q.Login = false, d.Login
		return nil
	}
	if to := q.To.Whole(); to != "" {
		d, err := dir.Lookup(to)
		if err != nil || d.Kind != directory.Customer && d.Kind != directory.Mailbox {
			return passable(err)
		}
		if at, err := dir.Domain(to.Domain()); err == nil && at != nil && s.newHere(at) {
			return nil
		}
		q.All, q.Login = false, d.Account.Login
	}
	return nil
}

// newHere reports a domain that was perhaps nobody's a while ago: mail for it was refused then, and that stands with no
// account.
func (s *Server) newHere(d *directory.Domain) bool {
	return s.deps.Node.Now().Sub(d.Created) < 7*24*time.Hour
}

// passable is the error of a disk: a row that is damaged keeps nobody from looking everywhere.
func passable(err error) error {
	if mail.KindOf(err) == mail.Broken || mail.KindOf(err) == mail.Invalid {
		return nil
	}
	return err
}

func (s *Server) getHistory(ctx context.Context, in *struct {
	ID string `path:"id" doc:"ID of a message or a rejected attempt"`
}) (*body[wire.History], error) {
	place, err := history.ParsePlace(in.ID)
	if err != nil {
		return nil, invalid(err)
	}
	rows, err := s.deps.Node.History().Way(place, callerOf(ctx).Account)
	if err != nil {
		return nil, err
	}
	var out wire.History
	for i := range rows {
		if s.hidesEntry(callerOf(ctx), &rows[i]) {
			continue
		}
		row := s.historyRow(&rows[i])
		if row.Holds, err = s.holds(&rows[i]); err != nil {
			return nil, err
		}
		if row.Tries, err = s.triesOf(ctx, &rows[i], row); err != nil {
			return nil, err
		}
		if rows[i].State == history.StateQuarantined {
			if row.Barred, err = s.barredRow(callerOf(ctx), &rows[i]); err != nil {
				return nil, err
			}
		}
		out.Rows = append(out.Rows, row)
	}
	if len(out.Rows) == 0 {
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("history entry %s not found: it has expired, the mail did not belong to a customer, or the account has been removed", place))
	}
	return &body[wire.History]{out}, nil
}

// historyRow adds where a message is that is still here: the history does not tell a mailbox from a queue.
func (s *Server) historyRow(e *history.Entry) wire.HistoryRow {
	out := historyOut(e)
	if e.State == history.StateWaiting && !e.Sent {
		queues, err := s.deps.Node.Spool().Where(e.Place.ID) // damage there keeps nobody from the history
		out.InMailbox = err == nil && slices.Contains(queues, spool.MailboxQueue(e.Login)) && !slices.Contains(queues, spool.AccountQueue(e.Login))
	}
	return out
}

func historyOut(e *history.Entry) wire.HistoryRow {
	out := wire.HistoryRow{ID: e.Place.String(), Time: e.At.Std(), Account: e.Login, Sent: e.Sent, Sender: string(e.From), Recipients: texts(e.To), Helo: e.Helo, Size: e.Size,
		Verdict: e.Verdict.String(), Score: float64(e.Score) / 100, Reason: e.Reason, Cause: causeOf(e), Settings: policy.FileSettings(e.Reason), Reply: e.Reply, State: e.State.String(), Times: e.Times}
	if e.From.IsNull() && e.Times == 0 {
		out.Sender = wire.NullSender
	}
	if out.Recipients == nil {
		out.Recipients = []string{}
	}
	if e.Client.IsValid() {
		out.Client = e.Client.String()
	}
	if e.Times > 0 {
		first := (e.At - mail.Time(e.Over)).Std()
		out.First = &first
		if net, err := e.Client.Prefix(int(e.Bits)); err == nil {
			out.Client = net.String()
		}
	}
	for _, event := range e.Events {
		out.Events = append(out.Events, wire.HistoryEvent{Time: event.At.Std(), What: event.What.String(), Recipients: texts(event.To), By: event.By, Words: event.Words})
	}
	return out
}

// causeOf is why a message was not simply taken. What was taken as it is has no cause.
func causeOf(e *history.Entry) string {
	if e.Verdict == history.Accept {
		return ""
	}
	return string(policy.CauseOf(e.Reason, e.Reply))
}

func texts(all []mail.Address) (out []string) {
	for _, a := range all {
		out = append(out, string(a))
	}
	return out
}
