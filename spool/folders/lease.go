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
	// LeaseTTL is how long one holds that is not renewed: so long mail is locked whose node has died.
	LeaseTTL = 30 * time.Second

	// MaxClientIdle is how long a client may say nothing before another may take its place. Its line has
	// broken, most likely, and the other is the same customer.
	MaxClientIdle = time.Minute
)

// Lease is an account's mail in the hands of a client.
type Lease struct {
	Session     mail.ID   `cbor:"1,keyasint"`
	Node        string    `cbor:"2,keyasint"`
	Acquired    mail.Time `cbor:"3,keyasint"`
	Expires     mail.Time `cbor:"4,keyasint"`
	LastActive  mail.Time `cbor:"5,keyasint"`           // of the client
	CoversQueue bool      `cbor:"6,keyasint,omitempty"` // the queue is a part of it: no push begins
}

// LeasedUntil is for spool.Txn.Lent.
func LeasedUntil(r kv.Reader, q spool.QueueName) (mail.Time, error) {
	l, err := Reader{R: r}.Lease(q.Login())
	if err != nil || !l.CoversQueue {
		return 0, err
	}
	return l.Expires, nil
}

// LeaseResult answers Borrow and Renew.
type LeaseResult struct {
	Lease   Lease `cbor:"Loan"` // his, or that which stands in his way
	Granted bool

	// Delivering: a session that began before is still at work on the queue, whose mail is not his before
	// a Renew says otherwise.
	Delivering bool `cbor:"Pushing"`
}

// AcquireLease asks for a loan. A push that is at work is asked to end.
type AcquireLease struct {
	Login        mail.Login `cbor:"1,keyasint"`
	Node         string     `cbor:"2,keyasint"`
	StaleSession mail.ID    `cbor:"3,keyasint,omitempty"` // a session of which its node knows that it is over
}

// Result implements command.WithResult.
func (AcquireLease) Result() (_ LeaseResult) { return }

// Apply does it.
func (a AcquireLease) Apply(tx *spool.Txn) (LeaseResult, error) {
	prev, err := Reader{R: tx.Tx}.Lease(a.Login)
	if err != nil || prev.Expires > tx.Now && prev.Session != a.StaleSession && tx.Now.Sub(prev.LastActive) < MaxClientIdle {
		return LeaseResult{Lease: prev}, err
	}
	name := spool.AccountQueue(a.Login)
	pushing, err := tx.CheckPushing(name, true)
	if err != nil {
		return LeaseResult{}, err
	}
	q, _, err := spool.Reader{R: tx.Tx}.Queue(name)
	if err != nil {
		return LeaseResult{}, err
	}
	l := Lease{Session: tx.NewID(), Node: a.Node, Acquired: tx.Now, Expires: tx.Now.Add(LeaseTTL), LastActive: tx.Now, CoversQueue: q.Messages > q.Held}
	return LeaseResult{Lease: l, Granted: true, Delivering: pushing && l.CoversQueue}, l.replace(tx, a.Login, prev)
}

// replace writes a loan in the place of another; its zero value is none.
func (l Lease) replace(tx *spool.Txn, login mail.Login, prev Lease) error {
	if prev.CoversQueue && !l.CoversQueue {
		if err := tx.ResumeAfterLease(spool.AccountQueue(login), prev.Expires); err != nil {
			return err
		}
	}
	if l.Session == 0 {
		return tx.Tx.Delete(accountKey(leasePrefix, login))
	}
	return tx.Tx.Set(accountKey(leasePrefix, login), kv.Encode(l))
}

// RenewLease asks for more time. A loan that has run out goes on if nobody else has had the mail since.
type RenewLease struct {
	Login        mail.Login    `cbor:"1,keyasint"`
	Session      mail.ID       `cbor:"2,keyasint"`
	Idle         time.Duration `cbor:"3,keyasint,omitempty"` // for so long the client has been
	ReleaseQueue bool          `cbor:"4,keyasint,omitempty"` // he does without it
}

// Result implements command.WithResult.
func (RenewLease) Result() (_ LeaseResult) { return }

// Apply does it.
func (r RenewLease) Apply(tx *spool.Txn) (LeaseResult, error) {
	prev, err := Reader{R: tx.Tx}.Lease(r.Login)
	if err != nil || prev.Session != r.Session || r.Session == 0 {
		return LeaseResult{Lease: prev}, err
	}
	l, name, pushing := prev, spool.AccountQueue(r.Login), false
	if l.CoversQueue = l.CoversQueue && !r.ReleaseQueue; l.CoversQueue {
		if pushing, err = tx.CheckPushing(name, false); err != nil {
			return LeaseResult{}, err
		}
		q, _, err := spool.Reader{R: tx.Tx}.Queue(name)
		if err != nil || prev.Expires <= tx.Now && (pushing || q.LastAttempt > prev.Acquired) {
			return LeaseResult{Lease: prev}, err
		}
	}
	l.Expires, l.LastActive = tx.Now.Add(LeaseTTL), tx.Now.Add(-max(r.Idle, 0))
	return LeaseResult{Lease: l, Granted: true, Delivering: pushing}, l.replace(tx, r.Login, prev)
}

// ReleaseLease takes the copies away that a client keeps, and ends its loan. It is believed whoever has the
// loan now, as a server is that has taken mail: the customer has them. What he has put into another
// folder meanwhile stays: he wants it there, and a client may delete what it has never read.
type ReleaseLease struct {
	Login     mail.Login `cbor:"1,keyasint"`
	Session   mail.ID    `cbor:"2,keyasint,omitempty"` // 0: the loan goes on, for more follow
	Collected []Copy     `cbor:"3,keyasint,omitempty"`
	By        string     `cbor:"4,keyasint,omitempty"` // for the history

	KeepLimit int64 `cbor:"5,keyasint,omitempty"` // see spool.RemoveOptions
}

// MinProtocol returns the protocol version that the command needs.
func (r ReleaseLease) MinProtocol() int { return keepLimitVersion(r.KeepLimit) }

// Apply says how many copies were there.
func (r ReleaseLease) Apply(tx *spool.Txn) (removed int, err error) {
	if len(r.Collected) > MaxEntries {
		return 0, errorf(mail.Invalid, "%d messages in one command; at most %d", len(r.Collected), MaxEntries)
	}
	for rest := r.Collected; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].ID == rest[0].ID && rest[n].Queued == rest[0].Queued {
			n++
		}
		count, err := r.removeCopies(tx, rest[:n])
		if err != nil {
			return 0, err
		}
		removed, rest = removed+count, rest[n:]
	}
	prev, err := Reader{R: tx.Tx}.Lease(r.Login)
	if err != nil || r.Session == 0 || prev.Session != r.Session {
		return removed, err
	}
	return removed, Lease{}.replace(tx, r.Login, prev)
}

// removeCopies is for copies of one message.
func (r *ReleaseLease) removeCopies(tx *spool.Txn, copies []Copy) (int, error) {
	it, u := copies[0].Item(r.Login), update{Txn: tx, login: r.Login}
	refs, err := u.readRefs(it)
	if err != nil {
		return 0, err
	}
	var to []mail.Address
	for _, cp := range copies {
		if !slices.ContainsFunc(refs, func(ref entryRef) bool { return ref.Folder > Waiting && ref.To == cp.To }) {
			to = append(to, cp.To)
		}
	}
	removed, err := tx.RemoveCopies(it, to, spool.RemoveOptions{Kind: spool.DispositionFetched, By: r.By, MaxTrashBytes: r.KeepLimit})
	return len(removed), err
}
