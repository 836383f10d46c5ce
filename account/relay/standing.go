package relay

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Status is how far a server is trusted; numbers are stored.
type Status uint8

// The statuses.
const (
	Safe    Status = 0 // nothing speaks against it
	Suspect Status = 1 // it has sent spam or a virus, or broken rules: it may send little, but to those whom it knows
	Unsafe  Status = 2 // it is certain to be a gateway for spam: nothing of it leaves until an operator says so
)

var statusNames = [...]string{"safe", "suspect", "unsafe"}

// String is the status's name in commands and JSON.
func (s Status) String() string {
	if int(s) < len(statusNames) {
		return statusNames[s]
	}
	return "unknown"
}

// ParseStatus reads what String wrote.
func ParseStatus(s string) (Status, error) {
	if i := slices.Index(statusNames[:], s); i >= 0 {
		return Status(i), nil
	}
	return 0, mail.Fail(mail.Invalid, fmt.Sprintf("status %q is unknown; use %s", s, strings.Join(statusNames[:], ", ")))
}

// Holder is who holds the mail of unsafe servers, and judges by evidence, in rows and the audit.
const Holder = "relay"

// Clean is how long nothing must speak against a suspect server until it is safe again.
const Clean = 48 * time.Hour

// Threshold is how much evidence of a kind makes a server what it is then. Those of the proposer
// travel with the evidence, so that all replicas judge alike.
type Threshold struct {
	What   Offence       `cbor:"1,keyasint"`
	Times  int           `cbor:"2,keyasint"`
	Within time.Duration `cbor:"3,keyasint"` // since the first of them
	Makes  Status        `cbor:"4,keyasint"`
}

// Thresholds are those in use. One message may be a mistake of a filter, here or elsewhere, and a
// virus may come by a friend; what goes on and on is a gateway.
var Thresholds = []Threshold{
	{SentVirus, 1, day, Suspect},
	{SentVirus, 20, day, Unsafe},
	{SentSpam, 3, day, Suspect},
	{SentSpam, 100, day, Unsafe},
	{CalledSpam, 5, day, Suspect},
	{CalledSpam, 200, day, Unsafe},
	{Strangers, 1, day, Suspect},
	{Burst, 1, day, Suspect},
	{BlockList, 1, day, Suspect},
}

const day = 24 * time.Hour

// Standing is what speaks against a server, and what follows from it.
type Standing struct {
	Client Client `cbor:"-"`

	Status Status    `cbor:"1,keyasint,omitempty"` // as it was decided Since; see At
	Since  mail.Time `cbor:"2,keyasint,omitempty"`
	By     string    `cbor:"3,keyasint,omitempty"` // the operator who has decided; empty: the evidence
	Why    string    `cbor:"4,keyasint,omitempty"`
	Last   mail.Time `cbor:"5,keyasint,omitempty"` // of what speaks against it; Clean later a suspect is safe
	Told   bool      `cbor:"6,keyasint,omitempty"` // people have heard of it

	Tallies []Tally `cbor:"7,keyasint,omitempty"`
	Heard   []Heard `cbor:"8,keyasint,omitempty"` // the latest, the newest last
}

// Tally counts what was seen of one kind since First. It begins anew when that is a day ago.
type Tally struct {
	What  Offence   `cbor:"1,keyasint"`
	First mail.Time `cbor:"2,keyasint"`
	Times int       `cbor:"3,keyasint"`
}

// Heard is evidence as it is kept: equal words stand there once.
type Heard struct {
	What  Offence   `cbor:"1,keyasint"`
	Words string    `cbor:"2,keyasint,omitempty"`
	At    mail.Time `cbor:"3,keyasint"` // the last time
	Times int       `cbor:"4,keyasint"`
}

// Bounds of what is kept of evidence.
const (
	maxHeard    = 8
	maxEvidence = 300 // bytes of its words
)

// At is the status at a moment: a suspect server is safe again by itself.
func (s *Standing) At(now mail.Time) Status {
	if s.Status == Suspect && now >= s.ends() {
		return Safe
	}
	return s.Status
}

// Ends is when a suspect server is safe again if nothing more is heard; 0: that does not come by itself.
func (s *Standing) Ends(now mail.Time) mail.Time {
	if s.At(now) == Suspect {
		return s.ends()
	}
	return 0
}

func (s *Standing) ends() mail.Time { return s.Last.Add(Clean) }

// hear takes evidence that was seen some times, and reports whether the status is another now.
func (s *Standing) hear(now mail.Time, e *Evidence, times int, by []Threshold) bool {
	was := s.At(now)
	if was == Safe && s.Status != Safe { // what was is forgiven
		*s = Standing{Client: s.Client}
	}
	words := clip(e.Words, maxEvidence)
	s.Last = now
	s.remember(now, e.What, words, times)
	t := s.tally(now, e.What)
	t.Times += times
	is := was
	for _, b := range by {
		if b.What == e.What && t.Times >= b.Times && now.Sub(t.First) <= b.Within {
			is = max(is, b.Makes)
		}
	}
	if is == was {
		return false
	}
	s.Status, s.Since, s.By, s.Told = is, now, "", false
	s.Why = e.What.String()
	if t.Times > 1 {
		s.Why = fmt.Sprintf("%s, %d times since %s", e.What, t.Times, Moment(t.First))
	}
	return true
}

func (s *Standing) tally(now mail.Time, what Offence) *Tally {
	i := slices.IndexFunc(s.Tallies, func(t Tally) bool { return t.What == what })
	if i < 0 {
		i, s.Tallies = len(s.Tallies), append(s.Tallies, Tally{What: what, First: now})
	}
	if t := &s.Tallies[i]; now.Sub(t.First) > day {
		t.First, t.Times = now, 0
	}
	return &s.Tallies[i]
}

func (s *Standing) remember(now mail.Time, what Offence, words string, times int) {
	h := Heard{What: what, Words: words}
	if i := slices.IndexFunc(s.Heard, func(o Heard) bool { return o.What == what && o.Words == words }); i >= 0 {
		h = s.Heard[i]
		s.Heard = slices.Delete(s.Heard, i, i+1)
	} else if len(s.Heard) >= maxHeard {
		s.Heard = slices.Delete(s.Heard, 0, 1)
	}
	h.At, h.Times = now, h.Times+times
	s.Heard = append(s.Heard, h)
}

// decide is what an operator says. What spoke against the server is forgotten when it is safe.
func (s *Standing) decide(now mail.Time, status Status, by, why string) {
	if status == Safe {
		s.Tallies, s.Heard = nil, nil
	}
	s.Status, s.Since, s.By, s.Why, s.Last, s.Told = status, now, by, why, now, true
}

func clip(s string, most int) string {
	if len(s) > most {
		s = strings.ToValidUTF8(s[:most], "")
	}
	return s
}

// Moment is a time as replies and people have it, with its zone.
func Moment(t mail.Time) string { return t.Std().UTC().Format("2006-01-02 15:04:05 UTC") }

// Standing reads what speaks against a server; nil: nothing ever did.
func (r Reader) Standing(c Client) (*Standing, error) {
	v, err := r.R.Get(serverRow(standingRows, c))
	if err != nil || v == nil {
		return nil, err
	}
	return decodeReputation(c, v)
}

func decodeReputation(c Client, v []byte) (*Standing, error) {
	s := &Standing{Client: c}
	if err := kv.Decode(v, s); err != nil {
		return nil, &mail.Error{Op: "relay", Kind: mail.Broken, Err: fmt.Errorf("the reputation record of server %s is damaged: %w", c, err)}
	}
	return s, nil
}

// Standings gives all that there are, of an account or, with none, of all. Damaged ones are left
// out, and *err says so at the end.
func (r Reader) Standings(login mail.Login, err *error) iter.Seq[Standing] {
	prefix := []byte(standingRows)
	if login != "" {
		prefix = ofAccount(standingRows, login)
	}
	return kv.ScanFunc(r.R, kv.Prefix(prefix), err, func(k, v []byte) (*Standing, error) {
		name, server, _ := strings.Cut(string(k[len(standingRows):]), "\x00")
		return decodeReputation(Client{mail.Login(name), server}, v)
	})
}

// putStanding writes it, and what the next message of the server goes by.
func putStanding(tx kv.Tx, s *Standing, h *habit) error {
	h.unsafe, h.since, h.until = s.Status == Unsafe, 0, 0
	if s.Status == Suspect {
		h.since, h.until = s.Since, s.ends()
	}
	if err := tx.Set(serverRow(habitRows, s.Client), h.row()); err != nil {
		return err
	}
	return tx.Set(serverRow(standingRows, s.Client), kv.Encode(s))
}

// standing reads a server's rows in order to change them. One that is damaged begins anew.
func standing(tx kv.Tx, c Client) (*Standing, habit, error) {
	s, err := Reader{tx}.Standing(c)
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return nil, habit{}, err
	}
	row, err := tx.Get(serverRow(habitRows, c))
	h, _ := readHabit(row)
	if s == nil {
		s = &Standing{Client: c}
	}
	return s, h, err
}
