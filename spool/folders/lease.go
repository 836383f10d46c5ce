package folders

import (
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A POP3 client holds an exclusive, cluster-wide lease on an account's mail. No second client gets the lease, and
// mail that the client may have read is not pushed until the client has committed its deletions.

// Lease timeouts.
const (
	// LeaseTTL is how long a lease lasts unless it is renewed, and so how long mail stays locked after a node
	// crashes.
	LeaseTTL = 30 * time.Second

	// MaxClientIdle is how long a client may be idle before another may take over its lease. Most likely its
	// connection is broken and the new client is the same customer.
	MaxClientIdle = time.Minute
)

// Lease is a POP3 session's expiring lock on an account's mail.
type Lease struct {
	Session     mail.ID   `cbor:"1,keyasint"`
	Node        string    `cbor:"2,keyasint"`
	Acquired    mail.Time `cbor:"3,keyasint"`
	Expires     mail.Time `cbor:"4,keyasint"`
	LastActive  mail.Time `cbor:"5,keyasint"`           // when the client was last active
	CoversQueue bool      `cbor:"6,keyasint,omitempty"` // the account queue is locked too, so no push may start
}

// LeasedUntil returns the expiry of the lease that covers q, or 0 if there is none. It implements
// spool.Txn.LeasedUntil.
func LeasedUntil(r kv.Reader, q spool.QueueName) (mail.Time, error) {
	l, err := Reader{R: r}.Lease(q.Login())
	if err != nil || !l.CoversQueue {
		return 0, err
	}
	return l.Expires, nil
}

// LeaseResult is the result of an AcquireLease or RenewLease.
type LeaseResult struct {
	Lease   Lease `cbor:"Loan"` // the granted lease, or the existing one if the request was denied
	Granted bool

	// Delivering means that an earlier delivery session is still running. The client must not access queued mail
	// until a RenewLease reports that the session has ended.
	Delivering bool `cbor:"Pushing"`
}

// AcquireLease is the command that requests a lease. A running push is asked to stop.
type AcquireLease struct {
	Login        mail.Login `cbor:"1,keyasint"`
	Node         string     `cbor:"2,keyasint"`
	StaleSession mail.ID    `cbor:"3,keyasint,omitempty"` // a session that its node knows has ended, whose lease may be replaced
}

// Result implements command.WithResult.
func (AcquireLease) Result() (_ LeaseResult) { return }

// Apply grants a new lease unless an active client holds an unexpired one.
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

// replace stores l in place of prev, or deletes the lease if l is zero. It resumes delivery if the queue is no
// longer covered.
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

// RenewLease is the command that extends a lease. An expired lease can be renewed if no other client or delivery
// session has had access to the mail since.
type RenewLease struct {
	Login        mail.Login    `cbor:"1,keyasint"`
	Session      mail.ID       `cbor:"2,keyasint"`
	Idle         time.Duration `cbor:"3,keyasint,omitempty"` // how long the client has been idle
	ReleaseQueue bool          `cbor:"4,keyasint,omitempty"` // give up the lock on the account queue
}

// Result implements command.WithResult.
func (RenewLease) Result() (_ LeaseResult) { return }

// Apply extends the lease by LeaseTTL from now, if the session still holds it.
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

// ReleaseLease is the command that removes the copies that a POP3 client has collected, and ends its lease. The
// copies are removed even if the session has lost the lease, because the customer has them, as after a successful
// SMTP delivery.
//
// A copy that was moved to another folder in the meantime is kept. The customer filed it deliberately, and a POP3
// client may delete messages that it has never read.
type ReleaseLease struct {
	Login     mail.Login `cbor:"1,keyasint"`
	Session   mail.ID    `cbor:"2,keyasint,omitempty"` // 0 keeps the lease, because more batches follow
	Collected []Copy     `cbor:"3,keyasint,omitempty"`
	By        string     `cbor:"4,keyasint,omitempty"` // who collected them, for the history

	KeepLimit int64 `cbor:"5,keyasint,omitempty"` // see spool.RemoveOptions
}

// Apply removes the collected copies, releases the lease, and returns the number of copies removed.
func (r ReleaseLease) Apply(tx *spool.Txn) (removed int, err error) {
	if len(r.Collected) > MaxEntries {
		return 0, mail.Failf(mail.Invalid, "%d messages in one command; at most %d", len(r.Collected), MaxEntries)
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

// removeCopies removes copies that all belong to one message, except any that the customer has filed outside Inbox.
// It returns how many it removed.
func (r *ReleaseLease) removeCopies(tx *spool.Txn, copies []Copy) (int, error) {
	it, u := copies[0].Item(r.Login), update{Txn: tx, login: r.Login}
	refs, err := u.readRefs(it)
	if err != nil {
		return 0, err
	}
	var to, filed []mail.Address
	for _, ref := range refs {
		if isFiled, err := u.isFiledByCustomer(ref); err != nil {
			return 0, err
		} else if isFiled {
			filed = append(filed, ref.To)
		}
	}
	for _, cp := range copies {
		if !slices.Contains(filed, cp.To) {
			to = append(to, cp.To)
		}
	}
	removed, err := tx.RemoveCopies(it, to, spool.RemoveOptions{Kind: spool.DispositionFetched, By: r.By, MaxTrashBytes: r.KeepLimit})
	return len(removed), err
}
