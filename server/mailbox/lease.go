package mailbox

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Times of a loan.
const (
	renewInterval     = folders.LeaseTTL / 3
	safeLeaseDuration = folders.LeaseTTL * 2 / 3 // from when it was asked for: clocks differ

	// A client that has hung up and calls again may be faster than the end of its loan.
	acquireTimeout = 2 * time.Second

	// So long a login waits for a push to end. Then he gets the mailbox alone.
	leasePushTimeout = 5 * time.Second
)

// maxListings is how many copies are offered of the mailbox, and of the queue; the others when these have gone.
// The quota is no bound: a small message may have a thousand.
const maxListings = 250_000

// Lease is an account's new mail in the hands of one client: what is in its Inbox and in its queue when
// he comes. Nothing of that is pushed, and no other gets a loan, until Return.
type Lease struct {
	*Session
	Listings []Listing // the oldest first

	// Context ends when a renewal in the background finds that somebody else has the mail: the connection is to end.
	// Where Letter finds it first, its error says so, and the client can be told why.
	Context context.Context

	sessionID   mail.ID
	markLost    func()
	lastActive  atomic.Int64 // when the client last did something, in Unix nanoseconds
	lastRenewed atomic.Int64 // when the last renewal that was granted was asked for
	stopRenewal context.CancelFunc
	renewer     sync.WaitGroup
	released    bool
}

// Listing is one copy, as lists tell of it.
type Listing struct {
	folders.Copy
	Size    int64 // of its Letter
	arrived mail.Time
}

// UIDL is the copy's for ever, on every node: 30 letters, digits and a dot.
func (l *Listing) UIDL() string { return uidl(l.Copy, l.arrived) }

// AcquireLease takes the mail; mail.Exists: another client has it. No text of a message is read.
func (s *Session) AcquireLease(ctx context.Context) (*Lease, error) {
	leaseCtx, markLost := context.WithCancel(context.Background())
	l := &Lease{Session: s, Context: leaseCtx, markLost: markLost, stopRenewal: func() {}}
	l.Touch()
	result, err := l.acquire(ctx)
	if err != nil {
		return nil, err
	}
	if result.Delivering {
		result, err = l.waitForPush(ctx)
	}
	if err == nil {
		var renewCtx context.Context
		renewCtx, l.stopRenewal = context.WithCancel(context.WithoutCancel(ctx))
		l.renewer.Go(func() { l.renewLoop(renewCtx) })
		err = l.loadListings(result.Lease.CoversQueue)
	}
	if err != nil {
		l.Release(ctx, nil)
		return nil, err
	}
	return l, nil
}

// acquire asks for the loan. It is counted in the desk's borrows if it is granted.
func (l *Lease) acquire(ctx context.Context) (folders.LeaseResult, error) {
	svc := l.service
	for start, delay := time.Now(), initialPollDelay; ; delay *= 2 {
		c := folders.AcquireLease{Login: l.Login, Node: svc.deps.Node}
		// One of this node that nobody here has is from before a restart, or its end was not committed. It
		// is read first: whoever has it has been counted by then, and is until it is over.
		existing, err := svc.deps.Folders.Lease(l.Login)
		if svc.addCount(svc.leases, l.Login, 1) == 1 && err == nil && existing.Node == svc.deps.Node {
			c.StaleSession = existing.Session
		}
		requestedAt := time.Now()
		result, err := command.Propose(ctx, svc.deps.Store, c)
		if err == nil && result.Granted {
			l.sessionID = result.Lease.Session
			l.lastRenewed.Store(requestedAt.UnixNano())
			return result, nil
		}
		if svc.addCount(svc.leases, l.Login, -1); err != nil {
			return result, conflictAsUnavailable(err)
		}
		if remaining := acquireTimeout - time.Since(start); remaining <= 0 || host.Sleep(ctx, min(delay, remaining)) != nil {
			svc.metrics.refused.WithLabelValues("in_use").Inc()
			return result, mail.Fail(mail.Exists, "another client is fetching this mail; try again in a minute")
		}
	}
}

// waitForPush waits for the push that was asked to end, and does without the queue if it goes on.
func (l *Lease) waitForPush(ctx context.Context) (folders.LeaseResult, error) {
	for start, delay := time.Now(), initialPollDelay; time.Since(start) < leasePushTimeout && host.Sleep(ctx, delay) == nil; delay = min(2*delay, 100*time.Millisecond) {
		if q, _, err := l.service.deps.Spool.Queue(spool.AccountQueue(l.Login)); err != nil || q.Claim == nil {
			break
		}
	}
	result, err := l.renew(ctx, false)
	if err == nil && result.Delivering {
		return l.renew(ctx, true)
	}
	return result, err
}

// loadListings finds what is offered.
func (l *Lease) loadListings(includeQueue bool) (err error) {
	filed := map[folders.Copy]bool{}
	for c := range l.service.deps.Folders.FiledCopies(l.Login, &err) {
		filed[c] = true
	}
	queues := []spool.QueueName{spool.MailboxQueue(l.Login)}
	if includeQueue {
		queues = append(queues, spool.AccountQueue(l.Login))
	}
	var last mail.Address // most are for the one before, and share his address
	for _, name := range queues {
		if err != nil {
			return err
		}
		limit := len(l.Listings) + maxListings
		for m := range l.service.deps.Spool.Messages(name, 0, &err) {
			if len(l.Listings) >= limit {
				break
			}
			for _, to := range m.VisibleRecipients() {
				if to != last {
					last = to
				}
				if c := (folders.Copy{ID: m.ID, To: last, Queued: name.IsAccount()}); !filed[c] {
					l.Listings = append(l.Listings, Listing{Copy: c, Size: sizeFor(&m, to), arrived: m.Arrived})
				}
			}
		}
		// One row must not keep the others from him. A damaged file hides many, and a program that misses
		// their identifiers gets them all again.
		var damage interface{ Damaged() }
		if mail.KindOf(err) == mail.Broken && !errors.As(err, &damage) {
			err = nil
		}
	}
	slices.SortStableFunc(l.Listings, func(a, b Listing) int { return cmp.Compare(a.ID, b.ID) })
	return err
}

// Touch notes that the client is there: it has said something, or takes what it is sent.
func (l *Lease) Touch() { l.lastActive.Store(time.Now().UnixNano()) }

func (l *Lease) renewLoop(ctx context.Context) {
	for delay := renewInterval; host.Sleep(ctx, delay) == nil; {
		switch _, err := l.renew(ctx, false); {
		case mail.KindOf(err) == mail.Exists:
			l.markLost()
			return
		case err != nil:
			delay = time.Second
		default:
			delay = renewInterval
		}
	}
}

func (l *Lease) renew(ctx context.Context, releaseQueue bool) (folders.LeaseResult, error) {
	requestedAt := time.Now()
	c := folders.RenewLease{Login: l.Login, Session: l.sessionID, Idle: requestedAt.Sub(time.Unix(0, l.lastActive.Load())), ReleaseQueue: releaseQueue}
	result, err := command.Propose(ctx, l.service.deps.Store, c)
	if err != nil {
		return result, conflictAsUnavailable(err)
	}
	if !result.Granted {
		return result, errLeaseLost()
	}
	l.lastRenewed.Store(requestedAt.UnixNano())
	return result, nil
}

func errLeaseLost() error {
	return mail.Fail(mail.Exists, "mailbox lock lost to another client or to a delivery to your server; log in again")
}

// Message is that of the visit, if the mail is surely still his: else he and his server might both get it.
// mail.Exists: it is not.
func (l *Lease) Message(ctx context.Context, c folders.Copy) (*Message, error) {
	if time.Since(time.Unix(0, l.lastRenewed.Load())) > safeLeaseDuration {
		if _, err := l.renew(ctx, false); err != nil {
			return nil, err
		}
	}
	current, err := l.service.deps.Folders.Lease(l.Login)
	if err != nil {
		return nil, err
	}
	if current.Session != l.sessionID {
		return nil, errLeaseLost()
	}
	return l.Session.Message(c)
}

// Release takes away the copies that the client keeps, and ends the loan. Without an error all of that is
// committed; with one, what is left is offered again. A second call does nothing.
func (l *Lease) Release(ctx context.Context, collected []folders.Copy) error {
	if l.released {
		return nil
	}
	l.released = true
	svc := l.service
	defer svc.addCount(svc.leases, l.Login, -1)
	defer l.renewer.Wait()
	defer l.stopRenewal()
	ctx = context.WithoutCancel(ctx) // a node that stops still does it
	for {
		c := folders.ReleaseLease{Login: l.Login, Collected: collected[:min(len(collected), folders.MaxEntries)], By: l.actor, KeepLimit: svc.keepLimit()}
		if collected = collected[len(c.Collected):]; len(collected) == 0 {
			c.Session = l.sessionID
		}
		l.Touch()
		removed, err := svc.deps.Store.ReleaseLease(ctx, c)
		if mail.KindOf(err) == mail.Unavailable { // as when the leader has died. It does no harm twice
			removed, err = svc.deps.Store.ReleaseLease(ctx, c)
		}
		if svc.metrics.collected.Add(float64(removed)); err != nil || len(collected) == 0 {
			return conflictAsUnavailable(err)
		}
	}
}
