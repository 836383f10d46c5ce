package diagnose

import (
	"cmp"
	"context"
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
	endpoint.NewGroup(a, "relay").WithReadScope().Handle("GET", "/relay/senders", "relay-senders",
		"List the top senders of outbound and local mail, compared with their usual volume", h.listTopSenders)
}

const (
	defaultSendersPeriod = time.Hour
	maxSenderScan        = 1_000_000 // history entries scanned per request and direction
)

func (h *SenderHandler) listTopSenders(ctx context.Context, in *struct {
	Since time.Time `query:"since" doc:"start of the period; defaults to one hour ago"`
	Limit int       `query:"limit" minimum:"1" default:"20"`
}) (*endpoint.Response[wire.RelaySenders], error) {
	now := h.Node.Now()
	r := senderRanking{h: h, now: now, since: now.Add(-defaultSendersPeriod), byClient: map[relay.Client]*wire.RelaySender{}, seen: map[mail.ID]bool{}}
	if !in.Since.IsZero() {
		r.since = mail.At(in.Since)
	}
	if r.since >= now {
		return nil, mail.Failf(mail.Invalid, "since %s is not in the past", in.Since.Format(time.RFC3339))
	}
	if err := cmp.Or(r.countHistory(ctx, history.Outbound), r.countHistory(ctx, history.Inbound), r.countHeld()); err != nil {
		return nil, err
	}
	out := wire.RelaySenders{Since: r.since.Std(), At: now.Std(), Senders: []wire.RelaySender{}, Partial: r.partial}
	clients := make([]relay.Client, 0, len(r.byClient))
	for c := range r.byClient {
		if err := r.addServerInfo(c); err != nil {
			return nil, err
		}
		clients = append(clients, c)
	}
	slices.SortFunc(clients, func(a, b relay.Client) int {
		return cmp.Or(compareSenders(r.byClient[a], r.byClient[b]), cmp.Compare(a.String(), b.String()))
	})
	for i, c := range clients {
		if i == in.Limit {
			out.Left = len(clients) - i
			break
		}
		out.Senders = append(out.Senders, *r.byClient[c])
	}
	return endpoint.Respond(out), nil
}

// compareSenders ranks senders. Suspect or unsafe senders with accepted mail come first, and then the senders with
// the most accepted recipients. Rejected attempts only break ties, because they did no harm: a program that keeps
// retrying a mistyped address is not a spammer.
func compareSenders(a, b *wire.RelaySender) int {
	suspicion := func(s *wire.RelaySender) int {
		if s.Status != relay.Safe.String() && s.Recipients > 0 {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(suspicion(b), suspicion(a)), cmp.Compare(b.Recipients, a.Recipients), cmp.Compare(b.Refused, a.Refused))
}

// senderRanking totals the mail that customers have sent, per client. It uses the history, which identifies a
// sending server only by IP address. All clients that authenticate for an account therefore count as one, with an
// empty Server.
type senderRanking struct {
	h          *SenderHandler
	now, since mail.Time
	byClient   map[relay.Client]*wire.RelaySender
	seen       map[mail.ID]bool // messages already counted; a message may have both remote and local recipients
	partial    bool
}

func (r *senderRanking) statsFor(c relay.Client) *wire.RelaySender {
	if r.byClient[c] == nil {
		r.byClient[c] = &wire.RelaySender{Account: c.Login}
	}
	return r.byClient[c]
}

// countHistory adds the history entries for one direction. Inbound mail counts only if its client IP belongs to a
// customer's server.
func (r *senderRanking) countHistory(ctx context.Context, direction history.Direction) error {
	rd := r.h.Node.History()
	clients := map[senderKey]relay.Client{}
	q := &history.Query{AllAccounts: true, Direction: direction, Since: r.since}
	external := 0 // attempts that were skipped without decoding them
	if direction == history.Inbound {
		isCustomer := map[netip.Addr]bool{}
		q.KeepClient = func(addr netip.Addr) bool {
			keep, known := isCustomer[addr]
			if !known {
				c, err := r.resolveClient(senderKey{addr: addr})
				keep = c.Login != "" || err != nil // the loop below reports the error
				isCustomer[addr] = keep
			}
			if !keep {
				external++
			}
			return keep
		}
	}
	for cursor, n := (history.Cursor{}), 0; ctx.Err() == nil; {
		page, err := rd.Search(q, cursor, endpoint.PageSize)
		if err != nil {
			return err
		}
		for i := range page.Entries {
			e := &page.Entries[i]
			if e.Login == "" {
				continue
			}
			k := senderKey{e.Login, e.Client, e.PrefixBits}
			if direction == history.Inbound {
				k.login = ""
			}
			if _, ok := clients[k]; !ok {
				if clients[k], err = r.resolveClient(k); err != nil {
					return err
				}
			}
			if clients[k].Login != "" { // otherwise the sender is external
				r.add(clients[k], e)
			}
		}
		if n += len(page.Entries); n+external >= maxSenderScan {
			r.partial = true
			return nil
		}
		if cursor = page.Next; !page.More {
			return nil
		}
	}
	return ctx.Err()
}

// senderKey identifies a sender as the history records it.
type senderKey struct {
	login      mail.Login
	addr       netip.Addr
	prefixBits uint8 // nonzero for aggregated rejections, which record only a network
}

// resolveClient returns the registered server that key identifies, or else a client with only the login.
func (r *senderRanking) resolveClient(key senderKey) (relay.Client, error) {
	rd, out := r.h.Node.Relay(), relay.Client{Login: key.login}
	if key.login == "" && key.prefixBits != 0 {
		return out, nil
	}
	if key.prefixBits == 0 {
		owner, _, err := rd.ClientAt(key.addr)
		if owner.Login == key.login || key.login == "" {
			out = owner
		}
		return out, err
	}
	net, err := key.addr.Prefix(int(key.prefixBits))
	if err != nil {
		return out, nil // invalid address or prefix
	}
	for server := range rd.Servers(key.login, &err) {
		switch {
		case !net.Contains(server.Address()):
		case out.Server != "":
			return relay.Client{Login: key.login}, nil
		default:
			out = server.Client()
		}
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return out, err
}

// add adds a history entry to a client's totals.
func (r *senderRanking) add(c relay.Client, e *history.Entry) {
	stats := r.statsFor(c)
	if e.At.Std().After(stats.Last) {
		stats.Last = e.At.Std()
		if e.Client.IsValid() && e.PrefixBits == 0 {
			stats.Client = e.Client.String()
		}
	}
	if e.State == history.StateRefused {
		stats.Refused += max(1, e.Count)
		return
	}
	stats.Recipients += int64(len(e.To))
	if r.seen[e.AttemptID.ID] {
		return
	}
	r.seen[e.AttemptID.ID] = true
	stats.Messages++
	stats.Bytes += e.Size
	if !e.Outbound { // the state of local mail depends on the recipient, not the sender
		return
	}
	if e.State == history.StateWaiting {
		stats.Waiting++
	}
	if slices.ContainsFunc(e.Events, func(event history.Event) bool { return event.Kind == history.Bounced }) {
		stats.Returned++
	}
}

// countHeld counts each sender's held outbound messages. It scans the queues, because the history does not record
// holds.
func (r *senderRanking) countHeld() (err error) {
	rd := r.h.Node.Spool()
	n, seen := 0, map[mail.ID]bool{} // a message is queued once per recipient domain
	for q := range rd.Queues(spool.OutboundQueue(""), &err) {
		if !q.Name.IsOutbound() {
			break
		}
		if q.Held == 0 && !queues.IsHoldActive(q.Hold, r.now) {
			continue
		}
		for m := range rd.Messages(q.Name, 0, &err) {
			if n++; n > maxMessageScan {
				r.partial = true
				return nil
			}
			if m.Sender == nil || m.Sender.Forwarded || m.Arrived < r.since || seen[m.ID] || !queues.IsHoldActive(m.Hold, r.now) && !queues.IsHoldActive(q.Hold, r.now) {
				continue
			}
			seen[m.ID] = true
			c := relay.Client{Login: m.Sender.Login, Server: m.Sender.Server}
			if r.byClient[c] == nil { // the server authenticated, or is no longer registered
				c.Server = ""
			}
			if stats := r.byClient[c]; stats != nil {
				stats.Held++
			}
		}
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return err
}

// addServerInfo adds to a client's totals the names of the servers that it represents, their worst reputation and
// their usual sending rate.
func (r *senderRanking) addServerInfo(c relay.Client) error {
	stats, rd := r.byClient[c], r.h.Node.Relay()
	worst := relay.Safe
	addReputation := func(client relay.Client) {
		if rep, err := rd.Reputation(client); err == nil && rep != nil {
			worst = max(worst, rep.StatusAt(r.now))
		}
	}
	addReputation(c) // needed if all its mail was rejected, so that it has no send rate
	var err error
	for rate := range rd.SendRates(c.Login, &err) {
		if rate.Client != c {
			if _, aerr := netip.ParseAddr(rate.Client.Server); c.Server != "" || aerr == nil || rate.LastActive.Add(time.Hour) < r.since {
				continue
			}
		}
		stats.Servers = append(stats.Servers, cmp.Or(rate.Client.Server, endpoint.PasswordServer))
		stats.Usual += int64(rate.HourlyPeak)
		addReputation(rate.Client)
	}
	stats.Status = worst.String()
	if len(stats.Servers) == 0 { // all its mail was rejected
		stats.Servers = []string{cmp.Or(c.Server, endpoint.PasswordServer)}
	}
	return err
}
