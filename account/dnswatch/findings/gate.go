package findings

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Without Rules.Most a day has one letter with news for so many domains, and at least so many letters.
const (
	domainsALetter = 100
	leastLetters   = 25
)

const day = 24 * time.Hour

// Gate keeps the provider's own mistakes from his customers. When more of them are to get news than a day
// brings by itself, nobody gets any until it is fewer again, or an operator has decided.
type Gate struct {
	Day      mail.Time `cbor:"1,keyasint,omitempty"` // when the first of the letters in Sent left
	Sent     int       `cbor:"2,keyasint,omitempty"`
	Released mail.Time `cbor:"3,keyasint,omitempty"` // news up to then leaves, however much it is
	Skipped  mail.Time `cbor:"4,keyasint,omitempty"` // news up to then is told to nobody
}

// sent is how many letters count against those of now.
func (g *Gate) sent(now mail.Time) int {
	if now.Sub(g.Day) >= day {
		return 0
	}
	return g.Sent
}

// Fate is what becomes of a row's news.
type Fate string

// The fates.
const (
	NoNews   Fate = ""
	Early    Fate = "new-domain" // its owner may still be moving it here
	Counted  Fate = "waits"      // it leaves unless letters are held
	Released Fate = "released"
	Skipped  Fate = "skipped"
)

// Survey is all rows at one moment.
type Survey struct {
	At    mail.Time
	Rules Rules
	Gate  Gate
	Round Round

	States  map[State]int
	Waiting int     // news that is Counted, with that of doubts
	Leaving int     // news that is Released, and has not left
	Sent    int     // letters with such news within a day
	Most    int     // of both together
	Due     []Watch // to be looked at now, for the second try or before a letter
}

// Held reports that no news leaves but what was released.
func (s *Survey) Held() bool { return s.Waiting > 0 && s.Sent+s.Waiting > s.Most }

// Fate says it of a row.
func (s *Survey) Fate(w *Watch) Fate {
	switch from := w.news(s.Rules); {
	case from == 0:
		return NoNews
	case from > s.At:
		return Early
	case from <= s.Gate.Skipped:
		return Skipped
	case from <= s.Gate.Released:
		return Released
	}
	return Counted
}

// Letter is the one that may leave for a row.
func (s *Survey) Letter(w *Watch) Letter {
	if fate := s.Fate(w); fate == Skipped || fate == Counted && s.Held() {
		return NoLetter
	}
	return w.owes(s.At, s.Rules)
}

// Glance is a Survey without its counts: enough for the Fate of some rows.
func (r Reader) Glance(now mail.Time, rules Rules) (s *Survey, err error) {
	s = &Survey{At: now, Rules: rules, States: map[State]int{}, Most: rules.Most}
	if s.Gate, err = gateTable.GetOrZero(r.R, []byte(gateKey)); err != nil {
		return nil, err
	}
	if s.Round, err = r.Round(); err != nil {
		return nil, err
	}
	if s.Sent = s.Gate.sent(now); s.Most == 0 {
		s.Most = max(leastLetters, s.Round.Domains/domainsALetter)
	}
	return s, nil
}

// Heed is a survey with what an operator has decided since.
func (r Reader) Heed(s Survey) (_ *Survey, err error) {
	s.Gate, err = gateTable.GetOrZero(r.R, []byte(gateKey))
	return &s, err
}

// Survey reads all rows, and keeps at most so many that are due.
func (r Reader) Survey(now mail.Time, rules Rules, mostDue int) (*Survey, error) {
	s, err := r.Glance(now, rules)
	if err != nil {
		return nil, err
	}
	var unlessHeld []Watch // whether letters are held is known at the end
	for w := range r.Watches("", Key{}, &err) {
		state, _ := w.State()
		s.States[state]++
		fate, owed := s.Fate(&w), w.owes(now, rules)
		switch fate {
		case Counted:
			s.Waiting++
		case Released:
			s.Leaving++
		}
		list := &s.Due
		switch {
		case w.awaitsTry(now, rules):
		case owed == NoLetter, fate == Skipped && owed != Removal: // the row of a removal has to go
			continue
		case fate == Counted:
			list = &unlessHeld
		}
		if len(*list) < mostDue {
			*list = append(*list, w)
		}
	}
	if !s.Held() { // they come first: released news may take a day
		s.Due = append(unlessHeld, s.Due[:min(len(s.Due), mostDue-len(unlessHeld))]...)
	}
	return s, err
}

// Deed is what an operator wants.
type Deed string

// The deeds.
const (
	Send Deed = "send"  // the news that waits leaves
	Skip Deed = "skip"  // it is told to nobody
	Anew Deed = "round" // all domains are looked at, from the first on
)

// Decide is an operator's word.
type Decide struct {
	Deed   Deed   `cbor:"1,keyasint"`
	By     string `cbor:"2,keyasint"`
	Reason string `cbor:"3,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Decide) NoResult() {}

// Apply does it.
func (c Decide) Apply(tx kv.Tx, now mail.Time) error {
	if c.Deed == Anew {
		was, err := Reader{tx}.Round()
		if err != nil {
			return err
		}
		return roundTable.Put(tx, []byte(roundKey), Round{Domains: was.Domains, Ended: was.Ended})
	}
	g, err := gateTable.GetOrZero(tx, []byte(gateKey))
	switch {
	case err != nil:
		return err
	case c.Deed == Send:
		g.Released = now
	case c.Deed == Skip:
		g.Skipped = now
	default:
		return mail.Fail(mail.Invalid, "unknown DNS monitoring action "+string(c.Deed)+"; use send, skip or round")
	}
	g.Day, g.Sent = 0, 0
	return gateTable.Put(tx, []byte(gateKey), g)
}

// count notes a letter with news.
func count(tx kv.Tx, now mail.Time) error {
	g, err := gateTable.GetOrZero(tx, []byte(gateKey))
	if err != nil {
		return err
	}
	if g.sent(now) == 0 {
		g.Day, g.Sent = now, 0
	}
	g.Sent++
	return gateTable.Put(tx, []byte(gateKey), g)
}
