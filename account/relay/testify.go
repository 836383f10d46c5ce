package relay

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxTold is how many rows of each kind one Testify has.
const MaxTold = 200

// Testify brings what the nodes have seen of customers' servers: what speaks against them, and
// what of their mail was refused.
type Testify struct {
	Seen    []Seen      `cbor:"1,keyasint,omitempty"`
	By      []Threshold `cbor:"2,keyasint,omitempty"`
	Refused []Refusal   `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Testify) Result() (_ []Change) { return }

// Seen is evidence that a node has seen some times.
type Seen struct {
	Evidence Evidence `cbor:"1,keyasint"`
	Times    int      `cbor:"2,keyasint"`
}

// FromElsewhere ends the reply to a wrong password of a server that came from an address nobody knows as the customer's.
const FromElsewhere = ", from an address that is not known as the customer's"

// Refusal is what a client heard instead of "queued", one or many times.
type Refusal struct {
	Client Client       `cbor:"1,keyasint"`
	Reply  mail.Reply   `cbor:"2,keyasint"`
	From   mail.Address `cbor:"3,keyasint,omitempty"` // of the last
	To     mail.Address `cbor:"4,keyasint,omitempty"`
	Times  int          `cbor:"5,keyasint"`
	At     mail.Time    `cbor:"6,keyasint,omitempty"` // of the last, when it was written down
}

// maxRefusals are kept of an account.
const maxRefusals = 12

// Change is a server whose status has become another.
type Change struct {
	Client  Client
	Was, Is Status
	Why     string
}

// Apply does it for the accounts that there are.
func (c Testify) Apply(tx kv.Tx, now mail.Time, there func(mail.Login) (bool, error)) ([]Change, error) {
	if len(c.Seen) > MaxTold || len(c.Refused) > MaxTold {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("too many observations in one command: %d and %d (limit %d)", len(c.Seen), len(c.Refused), MaxTold))
	}
	var out []Change
	for i := range c.Seen {
		e := &c.Seen[i].Evidence
		if ok, err := there(e.Client.Login); err != nil {
			return nil, err
		} else if !ok || c.Seen[i].Times < 1 {
			continue
		}
		s, h, err := standing(tx, e.Client)
		if err != nil {
			return nil, err
		}
		was := s.At(now)
		if s.hear(now, e, c.Seen[i].Times, c.By) {
			out = append(out, Change{e.Client, was, s.At(now), s.Why})
		}
		if err := putStanding(tx, s, &h); err != nil {
			return nil, err
		}
	}
	for i := range c.Refused {
		r := &c.Refused[i]
		if ok, err := there(r.Client.Login); err != nil {
			return nil, err
		} else if !ok || r.Times < 1 {
			continue
		}
		if err := r.keep(tx, now); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// keep writes it down beside the others of the account: equal words of a server stand there once.
func (r Refusal) keep(tx kv.Tx, now mail.Time) error {
	all, err := (Reader{tx}).Refusals(r.Client.Login)
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return err
	}
	r.At, r.Reply.Text = now, clip(r.Reply.Text, maxEvidence)
	if i := slices.IndexFunc(all, func(o Refusal) bool { return o.Client == r.Client && o.alike(&r) }); i >= 0 {
		r.Times += all[i].Times
		all = slices.Delete(all, i, i+1)
	}
	all = append([]Refusal{r}, all[:min(len(all), maxRefusals-1)]...)
	return tx.Set(ofAccount(refusalRows, r.Client.Login), kv.Encode(all))
}

// alike reports replies that say the same, perhaps with other numbers.
func (r *Refusal) alike(o *Refusal) bool {
	return r.Reply.Code == o.Reply.Code && r.Reply.Status == o.Reply.Status && Kind(r.Reply.Text) == Kind(o.Reply.Text)
}

// Kind is a text without its numbers and addresses, by which equal ones are known.
func Kind(text string) string {
	b, inside := make([]byte, 0, len(text)), false
	for i := range len(text) {
		switch c := text[i]; {
		case c == '<':
			inside = true
		case c == '>':
			inside = false
		case !inside && (c < '0' || c > '9'):
			b = append(b, c)
		}
	}
	return string(b)
}

// Refusals is what an account's servers heard lately, the latest first.
func (r Reader) Refusals(login mail.Login) ([]Refusal, error) {
	v, err := r.R.Get(ofAccount(refusalRows, login))
	if err != nil || v == nil {
		return nil, err
	}
	var all []Refusal
	if err := kv.Decode(v, &all); err != nil {
		return nil, &mail.Error{Op: "relay", Kind: mail.Broken, Err: fmt.Errorf("the rejection records of account %s are damaged: %w", login, err)}
	}
	return all, nil
}

// Told notes that people hear of a server's status, which it has since then. mail.NotFound: it is
// another by now, or they have heard.
func Told(tx kv.Tx, c Client, since mail.Time) error {
	s, _, err := standing(tx, c)
	if err != nil {
		return err
	}
	if s.Since != since || s.Told || s.Status == Safe {
		return mail.Fail(mail.NotFound, fmt.Sprintf("no notification is pending for server %s (%s)", c, s.Status))
	}
	s.Told = true
	return tx.Set(serverRow(standingRows, c), kv.Encode(s))
}

// SetStatus is an operator's word about a server. Suspect ends by itself, as it does by evidence.
type SetStatus struct {
	Client Client `cbor:"1,keyasint"`
	Status Status `cbor:"2,keyasint,omitempty"`
	Reason string `cbor:"3,keyasint,omitempty"`
	By     string `cbor:"4,keyasint"`
}

// NoResult implements command.WithoutResult.
func (SetStatus) NoResult() {}

// Apply does it, and gives what was.
func (c SetStatus) Apply(tx kv.Tx, now mail.Time) (was Status, err error) {
	if c.Status > Unsafe || len(c.Reason) > maxNote {
		return 0, mail.Fail(mail.Invalid, fmt.Sprintf("invalid status %d, or the reason is too long: %d bytes (limit %d)", c.Status, len(c.Reason), maxNote))
	}
	s, h, err := standing(tx, c.Client)
	if err != nil {
		return 0, err
	}
	was = s.At(now)
	s.decide(now, c.Status, cmp.Or(c.By, "an operator"), c.Reason)
	h.doubts, h.count = window{}, 0 // what it has sent until now is no burst any more
	return was, putStanding(tx, s, &h)
}
