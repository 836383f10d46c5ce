package relay

import (
	"bytes"
	"fmt"
	"net/netip"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Letter is a message that a customer brings, on its way to the world.
type Letter struct {
	Client Client
	From   mail.Address   // of the envelope
	To     []mail.Address // elsewhere
	Addr   netip.Addr     // from where it comes
	Helo   string
	Local  bool // from a program on this machine, which may use any author address
}

// IsVoid reports a field without a value that a message must have (RFC 5322 section 3.6). It is left out, for
// receivers refuse a message that has it twice as they do one that lacks it.
func IsVoid(field []byte) bool {
	name, value, _ := bytes.Cut(field, []byte(":"))
	return MustHave(bytes.TrimRight(name, " \t")) && len(bytes.TrimSpace(value)) == 0
}

// MustHave reports the name of a field that is added where a customer's message lacks it.
func MustHave(field []byte) bool {
	return bytes.EqualFold(field, []byte("From")) || bytes.EqualFold(field, []byte("Date")) || bytes.EqualFold(field, []byte("Message-ID"))
}

// IsBlind reports whether a header field of this name tells of recipients whom the others are not to
// see (RFC 5322 section 3.6.3).
func IsBlind(field []byte) bool {
	return bytes.EqualFold(field, []byte("Bcc")) || bytes.EqualFold(field, []byte("Resent-Bcc"))
}

// Leaving is what becomes of it.
type Leaving struct {
	Fields string // header fields, each with its CRLF, that go in front of it
	TLS    mail.TLS
	Sent   Sent
	Lost   bool // its sender has no address in the world: no answer reaches him
}

// Sent is what the command that stores a message has to know in order to count it. What differs
// from node to node, such as limits from the configuration, is in it, so that all replicas decide
// alike.
type Sent struct {
	Client Client      `cbor:"1,keyasint"`
	Author mail.Domain `cbor:"2,keyasint,omitempty"` // of the From field
	To     int         `cbor:"3,keyasint"`           // recipients elsewhere

	Bounce bool        `cbor:"4,keyasint,omitempty"` // it tells one sender what became of his mail, and counts for nothing
	Ours   mail.Domain `cbor:"5,keyasint,omitempty"` // that of the account in whose name it speaks; empty: an unknown sender
	Plan   Plan        `cbor:"6,keyasint,omitzero"`
	Bursts Bursts      `cbor:"7,keyasint,omitzero"`
	Holds  bool        `cbor:"8,keyasint,omitempty"` // what an unsafe server sends is taken and held

	// Of the recipients: whether the server knows them all, and whom it is to remember (Reader.Knows).
	Known bool     `cbor:"9,keyasint,omitempty"`
	Meets []Person `cbor:"10,keyasint,omitempty"`
}

// Charged is what Charge says of a message.
type Charged struct {
	Over *mail.Reply // it has to wait with its sender, or is refused; nothing was counted
	Hold string      // it is taken, and must not leave: why
	News bool        // its server is suspect from now on
}

// Charge counts a message of size bytes, or says why it has to wait. The reply then names the
// limit, and when it ends; nothing is counted.
func (s *Sent) Charge(tx kv.Tx, now mail.Time, size int64) (Charged, error) {
	l, err := s.read(tx, now)
	if err != nil {
		return Charged{}, err
	}
	out := s.decide(&l, now, size)
	if out.Over != nil || s.Bounce {
		return out, nil
	}
	switch l.habit.status(now) {
	case Suspect:
		if !s.Known {
			l.habit.doubts.add()
		}
	case Safe:
		for _, p := range s.Meets {
			if err := meet(tx, s.Client, p, now); err != nil {
				return out, err
			}
		}
	}
	l.counts.all.add()
	if s.Ours == "" {
		l.counts.unknown.add()
	}
	l.used.Out.add(size)
	if err := tx.Set(s.usageKey(now), l.used.row()); err != nil {
		return out, err
	}
	if err := tx.Set(ofAccount(countRows, s.Client.Login), l.counts.row()); err != nil {
		return out, err
	}
	h := &l.habit
	h.count += uint32(s.To)
	if s.Bursts.Least > 0 && h.count > h.bound(s.Bursts) && h.status(now) == Safe {
		out.News, err = s.burst(tx, now, h)
		return out, err
	}
	return out, tx.Set(serverRow(habitRows, s.Client), h.row())
}

// Foresee is what Charge would say now, by the rows as a node has them. Nothing is counted.
func (s *Sent) Foresee(r kv.Reader, now mail.Time, size int64) (*mail.Reply, error) {
	l, err := s.read(r, now)
	return s.decide(&l, now, size).Over, err
}

// ledger is what a message is judged by.
type ledger struct {
	habit  habit
	counts counts
	used   Usage
}

func (s *Sent) read(r kv.Reader, now mail.Time) (l ledger, err error) {
	if l.habit, err = s.habit(r, now); err != nil || s.Bounce {
		return l, err
	}
	if l.counts, err = readCounts(r, s.Client.Login, now); err != nil {
		return l, err
	}
	row, err := r.Get(s.usageKey(now))
	l.used = readUsage(row)
	return l, err
}

func (s *Sent) usageKey(now mail.Time) []byte {
	return usageKey(s.Client.Login, MonthOf(now), s.Ours)
}

func (s *Sent) decide(l *ledger, now mail.Time, size int64) (out Charged) {
	switch {
	case l.habit.unsafe && !s.Holds:
		out.Over = blocked(s.Client)
		return out
	case l.habit.unsafe:
		out.Hold = "its server " + s.Client.String() + " is unsafe"
	}
	if s.Bounce {
		return out
	}
	out.Over = s.over(l, now, size)
	if out.Over == nil && l.habit.status(now) == Suspect && !s.Known {
		out.Over = s.doubted(&l.habit)
	}
	return out
}

func (s *Sent) habit(r kv.Reader, now mail.Time) (habit, error) {
	row, err := r.Get(serverRow(habitRows, s.Client))
	if err != nil {
		return habit{}, err
	}
	h, _ := readHabit(row)
	h.at(now, s.Bursts)
	h.doubts.at(now)
	return h, nil
}

// counts are the messages of an account within Span.
type counts struct{ all, unknown window }

func readCounts(r kv.Reader, login mail.Login, now mail.Time) (c counts, err error) {
	row, err := r.Get(ofAccount(countRows, login))
	if len(row) == 2*windowBytes { // another begins anew
		c.all, row = readWindow(row)
		c.unknown, _ = readWindow(row)
	}
	c.all.at(now)
	c.unknown.at(now)
	return c, err
}

func (c *counts) row() []byte {
	return c.unknown.appendTo(c.all.appendTo(make([]byte, 0, 2*windowBytes)))
}

// over names the first limit of the plan that a message of size bytes would pass.
func (s *Sent) over(l *ledger, now mail.Time, size int64) *mail.Reply {
	p, c, used := &s.Plan, &l.counts, &l.used
	if most := p.Recipients(s.Ours == ""); most > 0 && s.To > most {
		return s.later("too many recipients (%d): a message %s is limited to %d; send it in smaller batches", s.To, s.inWhoseName(), most)
	}
	if most := p.Messages; most > 0 && c.all.sum() >= most {
		return s.tooMany(c)
	}
	if most := p.Unknown; most > 0 && s.Ours == "" && c.unknown.sum() >= most {
		return s.later("rate limit reached: account %s has sent %d messages in 5 minutes %s; try again after %s", s.Client.Login, c.unknown.sum(), s.inWhoseName(), Moment(c.unknown.room(most)))
	}
	if most := p.volume(used); most > 0 && used.Out.Bytes+size > most {
		return s.later("monthly volume limit reached: account %s has sent %s this month %s (limit %s); try again after %s, or ask your provider for a larger plan",
			s.Client.Login, mail.Size(used.Out.Bytes), s.inWhoseName(), mail.Size(most).AsSet(), Moment(nextMonth(now)))
	}
	return nil
}

// volume is how many bytes may leave in a month; 0: any.
func (p *Plan) volume(u *Usage) int64 {
	if p.Volume == 0 {
		return 0
	}
	return p.Volume + p.PerInbound*u.In.Bytes
}

func (s *Sent) inWhoseName() string {
	if s.Ours == "" {
		return "from domains outside the account"
	}
	return "from " + string(s.Ours)
}

func (s *Sent) later(format string, args ...any) *mail.Reply {
	return &mail.Reply{Code: 450, Status: mail.Status{4, 7, 1}, Text: fmt.Sprintf(format, args...)}
}

// doubted is the answer to a suspect server that has sent as much as it may.
func (s *Sent) doubted(h *habit) *mail.Reply {
	most := s.Plan.Suspect
	if most == 0 || h.doubts.sum() < most {
		return nil
	}
	return s.later("server %s is suspected of sending spam and is limited to %d messages in 5 minutes to new recipients; check what it is sending, and try again after %s",
		s.Client, most, Moment(h.doubts.room(most)))
}

func blocked(c Client) *mail.Reply {
	return &mail.Reply{Code: 554, Status: mail.Status{5, 7, 1},
		Text: fmt.Sprintf("server %s is blocked for sending spam; fix the cause, then ask your provider to unblock it", c)}
}

// burst makes a server suspect that sends far more than it ever has. It reports whether that is news.
func (s *Sent) burst(tx kv.Tx, now mail.Time, h *habit) (bool, error) {
	is, _, err := standing(tx, s.Client)
	if err != nil {
		return false, err
	}
	e := Evidence{Client: s.Client, What: Burst, Words: fmt.Sprintf("%d recipients within an hour; in the busiest of the last weeks there were %d", h.count, h.usual())}
	news := is.hear(now, &e, 1, []Threshold{{Burst, 1, day, Suspect}})
	return news, putStanding(tx, is, h)
}

// Begin is what is known when a message begins: it refuses servers that may send nothing. How much an
// account has sent does not matter before somebody elsewhere is named, for mail between customers has
// no limits.
func (s *Sent) Begin(r kv.Reader, now mail.Time) (*mail.Reply, error) {
	h, err := s.habit(r, now)
	if err == nil && h.unsafe && !s.Holds {
		return blocked(s.Client), nil
	}
	return nil, err
}

func (s *Sent) tooMany(c *counts) *mail.Reply {
	return s.later("rate limit reached: account %s has sent %d messages in 5 minutes; try again after %s", s.Client.Login, c.all.sum(), Moment(c.all.room(s.Plan.Messages)))
}

// Name says whether one more recipient may be named, with the others of the message in s. Accounts that
// have sent as much as they may hear of it here, before anybody reads the message.
func (s *Sent) Name(r kv.Reader, now mail.Time) (*mail.Reply, error) {
	many := func(format string, args ...any) (*mail.Reply, error) { // RFC 5321 section 4.5.3.1.10: the message goes to the others
		return &mail.Reply{Code: 452, Status: mail.Status{4, 5, 3}, Text: fmt.Sprintf(format, args...)}, nil
	}
	if most := s.Plan.Recipients(s.Ours == ""); most > 0 && s.To > most && !s.Bounce {
		return many("too many recipients: a message %s is limited to %d; send the rest separately", s.inWhoseName(), most)
	}
	if s.Bounce {
		return nil, nil
	}
	if c, err := readCounts(r, s.Client.Login, now); err != nil || s.Plan.Messages > 0 && c.all.sum() >= s.Plan.Messages {
		return s.tooMany(&c), err
	}
	if s.Known {
		return nil, nil
	}
	h, err := s.habit(r, now)
	if err != nil || h.status(now) != Suspect {
		return nil, err
	}
	return s.doubted(&h), nil
}
