package folders

import (
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A POP3 client has an account's mail to itself, in the whole cluster: no second one gets it, and
// what it may have read is not pushed before it has said what it keeps.

// Bounds of a loan.
const (
	// LoanLife is how long one holds that is not renewed: so long mail is locked whose node has died.
	LoanLife = 30 * time.Second

	// Silence is how long a client may say nothing before another may take its place. Its line has
	// broken, most likely, and the other is the same customer.
	Silence = time.Minute
)

// Loan is an account's mail in the hands of a client.
type Loan struct {
	Session mail.ID   `cbor:"1,keyasint"`
	Node    string    `cbor:"2,keyasint"`
	Since   mail.Time `cbor:"3,keyasint"`
	Until   mail.Time `cbor:"4,keyasint"`
	Heard   mail.Time `cbor:"5,keyasint"`           // of the client
	Queue   bool      `cbor:"6,keyasint,omitempty"` // the queue is a part of it: no push begins
}

// Lent is for spool.Moves.Lent.
func Lent(r kv.Reader, q spool.QueueName) (mail.Time, error) {
	l, err := Reader{R: r}.Loan(q.Login())
	if err != nil || !l.Queue {
		return 0, err
	}
	return l.Until, nil
}

// Borrowed answers Borrow and Renew.
type Borrowed struct {
	Loan    Loan // his, or that which stands in his way
	Granted bool

	// Pushing: a session that began before is still at work on the queue, whose mail is not his before
	// a Renew says otherwise.
	Pushing bool
}

// Borrow asks for a loan. A push that is at work is asked to end.
type Borrow struct {
	Login mail.Login `cbor:"1,keyasint"`
	Node  string     `cbor:"2,keyasint"`
	Ended mail.ID    `cbor:"3,keyasint,omitempty"` // a session of which its node knows that it is over
}

// Result implements command.WithResult.
func (Borrow) Result() (_ Borrowed) { return }

// Apply does it.
func (b Borrow) Apply(m *spool.Moves) (Borrowed, error) {
	was, err := Reader{R: m.Tx}.Loan(b.Login)
	if err != nil || was.Until > m.Now && was.Session != b.Ended && m.Now.Sub(was.Heard) < Silence {
		return Borrowed{Loan: was}, err
	}
	name := spool.AccountQueue(b.Login)
	pushing, err := m.Pushing(name, true)
	if err != nil {
		return Borrowed{}, err
	}
	q, _, err := spool.Reader{R: m.Tx}.Queue(name)
	if err != nil {
		return Borrowed{}, err
	}
	l := Loan{Session: m.NewID(), Node: b.Node, Since: m.Now, Until: m.Now.Add(LoanLife), Heard: m.Now, Queue: q.Messages > q.Held}
	return Borrowed{Loan: l, Granted: true, Pushing: pushing && l.Queue}, l.follows(m, b.Login, was)
}

// follows writes a loan in the place of another; its zero value is none.
func (l Loan) follows(m *spool.Moves, login mail.Login, was Loan) error {
	if was.Queue && !l.Queue {
		if err := m.GiveBack(spool.AccountQueue(login), was.Until); err != nil {
			return err
		}
	}
	if l.Session == 0 {
		return m.Tx.Delete(key(loanPrefix, login))
	}
	return m.Tx.Set(key(loanPrefix, login), kv.Encode(l))
}

// Renew asks for more time. A loan that has run out goes on if nobody else has had the mail since.
type Renew struct {
	Login   mail.Login    `cbor:"1,keyasint"`
	Session mail.ID       `cbor:"2,keyasint"`
	Silent  time.Duration `cbor:"3,keyasint,omitempty"` // for so long the client has been
	NoQueue bool          `cbor:"4,keyasint,omitempty"` // he does without it
}

// Result implements command.WithResult.
func (Renew) Result() (_ Borrowed) { return }

// Apply does it.
func (r Renew) Apply(m *spool.Moves) (Borrowed, error) {
	was, err := Reader{R: m.Tx}.Loan(r.Login)
	if err != nil || was.Session != r.Session || r.Session == 0 {
		return Borrowed{Loan: was}, err
	}
	l, name, pushing := was, spool.AccountQueue(r.Login), false
	if l.Queue = l.Queue && !r.NoQueue; l.Queue {
		if pushing, err = m.Pushing(name, false); err != nil {
			return Borrowed{}, err
		}
		q, _, err := spool.Reader{R: m.Tx}.Queue(name)
		if err != nil || was.Until <= m.Now && (pushing || q.LastAttempt > was.Since) {
			return Borrowed{Loan: was}, err
		}
	}
	l.Until, l.Heard = m.Now.Add(LoanLife), m.Now.Add(-max(r.Silent, 0))
	return Borrowed{Loan: l, Granted: true, Pushing: pushing}, l.follows(m, r.Login, was)
}

// Return takes the copies away that a client keeps, and ends its loan. It is believed whoever has the
// loan now, as a server is that has taken mail: the customer has them. What he has put into another
// folder meanwhile stays: he wants it there, and a client may delete what it has never read.
type Return struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Session mail.ID    `cbor:"2,keyasint,omitempty"` // 0: the loan goes on, for more follow
	Kept    []Copy     `cbor:"3,keyasint,omitempty"`
	By      string     `cbor:"4,keyasint,omitempty"` // for the history

	KeepLimit int64 `cbor:"5,keyasint,omitempty"` // see spool.Taking
}

// Since returns the protocol version that the command needs.
func (r Return) Since() int { return sinceKeepLimit(r.KeepLimit) }

// Apply says how many copies were there.
func (r Return) Apply(m *spool.Moves) (taken int, err error) {
	if len(r.Kept) > MaxEntries {
		return 0, fail(mail.Invalid, "%d messages in one command; at most %d", len(r.Kept), MaxEntries)
	}
	for rest := r.Kept; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].ID == rest[0].ID && rest[n].Queued == rest[0].Queued {
			n++
		}
		there, err := r.take(m, rest[:n])
		if err != nil {
			return 0, err
		}
		taken, rest = taken+there, rest[n:]
	}
	was, err := Reader{R: m.Tx}.Loan(r.Login)
	if err != nil || r.Session == 0 || was.Session != r.Session {
		return taken, err
	}
	return taken, Loan{}.follows(m, r.Login, was)
}

// take is for copies of one message.
func (r *Return) take(m *spool.Moves, kept []Copy) (int, error) {
	it, c := kept[0].Item(r.Login), change{Moves: m, login: r.Login}
	all, err := c.places(it)
	if err != nil {
		return 0, err
	}
	var to []mail.Address
	for _, one := range kept {
		if !slices.ContainsFunc(all, func(p place) bool { return p.Folder > Waiting && p.To == one.To }) {
			to = append(to, one.To)
		}
	}
	taken, err := m.Take(it, to, spool.Taking{What: spool.PassedCollected, By: r.By, KeepLimit: r.KeepLimit})
	return len(taken), err
}
