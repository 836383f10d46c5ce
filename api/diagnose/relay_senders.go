package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// RegisterRelaySenders adds the relay sender endpoints to the API.
func (h *SenderHandler) RegisterRelaySenders(a huma.API) {
	endpoint.Register(a, endpoint.Operation("GET", "/relay/senders", "relay", "relay-senders", "List the top senders of outbound and local mail, compared with their usual volume", endpoint.ScopeRead), h.relaySenders)
}

const (
	sendersSince = time.Hour
	maxSent      = 1_000_000 // messages that one answer counts
)

func (h *SenderHandler) relaySenders(ctx context.Context, in *struct {
	Since time.Time `query:"since" doc:"start of the period; defaults to one hour ago"`
	Limit int       `query:"limit" minimum:"1" maximum:"1000" default:"20"`
}) (*endpoint.Response[wire.RelaySenders], error) {
	now := h.Node.Now()
	r := ranking{h: h, now: now, since: now.Add(-sendersSince), by: map[relay.Client]*wire.RelaySender{}, seen: map[mail.ID]bool{}}
	if !in.Since.IsZero() {
		r.since = mail.At(in.Since)
	}
	if r.since >= now {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("since %s is not in the past", in.Since.Format(time.RFC3339)))
	}
	if err := cmp.Or(r.count(ctx, history.Outbound), r.count(ctx, history.Inbound), r.held()); err != nil {
		return nil, err
	}
	out := wire.RelaySenders{Since: r.since.Std(), At: now.Std(), Senders: []wire.RelaySender{}, Partial: r.partial}
	all := make([]relay.Client, 0, len(r.by))
	for c := range r.by {
		if err := r.name(c); err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b relay.Client) int {
		return cmp.Or(worse(r.by[a], r.by[b]), cmp.Compare(a.String(), b.String()))
	})
	for i, c := range all {
		if i == in.Limit {
			out.Left = len(all) - i
			break
		}
		out.Senders = append(out.Senders, *r.by[c])
	}
	return &endpoint.Response[wire.RelaySenders]{Body: out}, nil
}

// worse orders senders: first those that are not trusted and yet have sent something, then by what was taken
// from them. What was refused has harmed nobody: a program that tries one mistyped address again and again
// is no spammer.
func worse(a, b *wire.RelaySender) int {
	doubtful := func(s *wire.RelaySender) int {
		if s.Status != relay.Safe.String() && s.Recipients > 0 {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(doubtful(b), doubtful(a)), cmp.Compare(b.Recipients, a.Recipients), cmp.Compare(b.Refused, a.Refused))
}

// ranking counts what customers send. The history has it message by message, with the address from which
// each came: all that log in for an account are one client, without a Server.
type ranking struct {
	h          *SenderHandler
	now, since mail.Time
	by         map[relay.Client]*wire.RelaySender
	seen       map[mail.ID]bool // messages that were counted: one may go to the world and to customers here
	partial    bool
}

func (r *ranking) of(c relay.Client) *wire.RelaySender {
	if r.by[c] == nil {
		r.by[c] = &wire.RelaySender{Account: c.Login}
	}
	return r.by[c]
}

// count takes what left for the world, or what customers here have got from others' servers.
func (r *ranking) count(ctx context.Context, way history.Direction) error {
	rows := r.h.Node.History()
	known := map[from]relay.Client{}
	q := &history.Query{AllAccounts: true, Direction: way, Since: r.since}
	for at, n := (history.Cursor{}), 0; ctx.Err() == nil; {
		page, err := rows.Search(q, at, endpoint.PageSize)
		if err != nil {
			return err
		}
		for i := range page.Entries {
			e := &page.Entries[i]
			if e.Login == "" {
				continue
			}
			k := from{e.Login, e.Client, e.PrefixBits}
			if way == history.Inbound {
				k.login = ""
			}
			if _, ok := known[k]; !ok {
				if known[k], err = r.sender(k); err != nil {
					return err
				}
			}
			if known[k].Login != "" { // else it came from the world
				r.add(known[k], e)
			}
		}
		if n += len(page.Entries); n >= maxSent {
			r.partial = true
			return nil
		}
		if at = page.Next; !page.More {
			return nil
		}
	}
	return ctx.Err()
}

// from is who has sent something, as the history has it.
type from struct {
	login mail.Login
	addr  netip.Addr
	bits  uint8 // not 0: of many that were refused, the network alone is known
}

// sender is the registered server that it came from, or else the account.
func (r *ranking) sender(f from) (relay.Client, error) {
	rows, out := r.h.Node.Relay(), relay.Client{Login: f.login}
	if f.login == "" && f.bits != 0 {
		return out, nil
	}
	if f.bits == 0 {
		owner, _, err := rows.ByAddress(f.addr)
		if owner.Login == f.login || f.login == "" {
			out = owner
		}
		return out, err
	}
	net, err := f.addr.Prefix(int(f.bits))
	if err != nil {
		return out, nil // an address that is none
	}
	for one := range rows.Servers(f.login, &err) {
		switch {
		case !net.Contains(one.Address()):
		case out.Server != "":
			return relay.Client{Login: f.login}, nil
		default:
			out = one.Client()
		}
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return out, err
}

// add counts an attempt.
func (r *ranking) add(c relay.Client, e *history.Entry) {
	to := r.of(c)
	if e.At.Std().After(to.Last) {
		to.Last = e.At.Std()
		if e.Client.IsValid() && e.PrefixBits == 0 {
			to.Client = e.Client.String()
		}
	}
	if e.State == history.StateRefused {
		to.Refused += max(1, e.Count)
		return
	}
	to.Recipients += int64(len(e.To))
	if r.seen[e.AttemptID.ID] {
		return
	}
	r.seen[e.AttemptID.ID] = true
	to.Messages++
	to.Bytes += e.Size
	if !e.Outbound { // how its recipient has it is his business
		return
	}
	if e.State == history.StateWaiting {
		to.Waiting++
	}
	if slices.ContainsFunc(e.Events, func(w history.Event) bool { return w.Kind == history.Bounced }) {
		to.Returned++
	}
}

// held counts what is held of their mail, which stands in the queues alone.
func (r *ranking) held() (err error) {
	rows := r.h.Node.Spool()
	n, seen := 0, map[mail.ID]bool{} // a message waits once for each domain
	for q := range rows.Queues(spool.OutboundQueue(""), &err) {
		if !q.Name.IsOutbound() {
			break
		}
		if q.Held == 0 && !queues.IsHoldActive(q.Hold, r.now) {
			continue
		}
		for m := range rows.Messages(q.Name, 0, &err) {
			if n++; n > maxLookedAt {
				r.partial = true
				return nil
			}
			if m.Sender == nil || m.Sender.Forwarded || m.Arrived < r.since || seen[m.ID] || !queues.IsHoldActive(m.Hold, r.now) && !queues.IsHoldActive(q.Hold, r.now) {
				continue
			}
			seen[m.ID] = true
			c := relay.Client{Login: m.Sender.Login, Server: m.Sender.Server}
			if r.by[c] == nil { // it has logged in, or is not registered any more
				c.Server = ""
			}
			if one := r.by[c]; one != nil {
				one.Held++
			}
		}
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return err
}

// name says which servers a client stands for, how they are trusted, and what they usually send.
func (r *ranking) name(c relay.Client) error {
	one, rows := r.by[c], r.h.Node.Relay()
	worst := relay.Safe
	trust := func(who relay.Client) {
		if st, err := rows.Reputation(who); err == nil && st != nil {
			worst = max(worst, st.StatusAt(r.now))
		}
	}
	trust(c) // also of one that has sent nothing: all was refused
	var err error
	for p := range rows.SendRates(c.Login, &err) {
		if p.Client != c {
			if _, aerr := netip.ParseAddr(p.Client.Server); c.Server != "" || aerr == nil || p.LastActive.Add(time.Hour) < r.since {
				continue
			}
		}
		one.Servers = append(one.Servers, cmp.Or(p.Client.Server, endpoint.PasswordServer))
		one.Usual += int64(p.HourlyPeak)
		trust(p.Client)
	}
	one.Status = worst.String()
	if len(one.Servers) == 0 { // all that it sent was refused
		one.Servers = []string{cmp.Or(c.Server, endpoint.PasswordServer)}
	}
	return err
}
