package mailbox

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Lease intervals and timeouts.
const (
	renewInterval     = folders.LeaseTTL / 3
	safeLeaseDuration = folders.LeaseTTL * 2 / 3 // measured from the request, with a margin for clock differences

	// acquireTimeout is how long a login waits for an existing lease. A client may reconnect before its previous
	// lease has been released.
	acquireTimeout = 2 * time.Second

	// leasePushTimeout is how long a login waits for a push to stop. After that, the client gets the mailbox
	// without the queue.
	leasePushTimeout = 5 * time.Second
)

// maxListings limits the copies that a lease lists from the mailbox, and separately from the queue. The rest are
// listed once these have been removed. The quota does not bound the number, because a small message can have a
// thousand recipients.
const maxListings = 250_000

// Lease gives one POP3 client exclusive access to the mail that is in an account's inbox and queue at login, and
// to the spam that the filter has filed in Junk. Until Release, none of that mail is pushed and no other client can
// acquire a lease.
type Lease struct {
	*Session
	Listings []Listing // oldest first

	// Context is canceled when a background renewal finds that the lease is lost. The connection must then be
	// closed. If Message detects the loss first, it returns an error that can be sent to the client.
	Context context.Context

	sessionID   mail.ID
	markLost    func()
	lastActive  atomic.Int64 // time of the client's last activity, in Unix nanoseconds
	lastRenewed atomic.Int64 // when the last successful renewal was requested, in Unix nanoseconds
	stopRenewal context.CancelFunc
	renewer     sync.WaitGroup
	released    bool
	window      prefetchWindow
}

// Listing describes one recipient's copy of a message in a POP3 listing.
type Listing struct {
	folders.Copy
	Size    int64 // equals Message.Size
	arrived mail.Time
	body    spool.BodyID

	firstID      mail.ID // the message's ID in the cluster that accepted it
	importedUIDL string
}

func newListing(c folders.Copy, m *spool.Message, signer *policy.Signer, keepImportedUIDL bool) Listing {
	l := Listing{Copy: c, Size: sizeFor(m, c.To, signer), arrived: m.Arrived, body: m.Body, firstID: c.ID}
	if m.Origin != nil {
		l.firstID = m.Origin.ID
	}
	if keepImportedUIDL {
		l.importedUIDL = folders.ImportedUIDL(m, c.To)
	}
	return l
}

// UIDL returns the copy's unique ID, which is permanent and the same on every node. It has 30 characters,
// alphanumeric except for one dot, unless the message was imported with its UIDL.
func (l *Listing) UIDL() string {
	if l.importedUIDL != "" {
		return l.importedUIDL
	}
	return uidl(folders.Copy{ID: l.firstID, To: l.To}, l.arrived)
}

// AcquireLease locks and lists the account's mail without reading any message data. It returns mail.Exists if
// another client holds the lease.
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

// acquire requests the lease, retrying for up to acquireTimeout. A granted lease remains counted in Service.leases.
func (l *Lease) acquire(ctx context.Context) (folders.LeaseResult, error) {
	svc := l.service
	for start, delay := time.Now(), initialPollDelay; ; delay *= 2 {
		c := folders.AcquireLease{Login: l.Login, Node: svc.deps.Node}
		// A lease that names this node but belongs to no local session is stale: the node restarted, or the release
		// was not committed. The lease must be read before the count, because a live holder is counted from before
		// its lease exists until after it is released.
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
			return result, err
		}
		if remaining := acquireTimeout - time.Since(start); remaining <= 0 || host.Sleep(ctx, min(delay, remaining)) != nil {
			svc.metrics.refused.WithLabelValues("in_use").Inc()
			return result, mail.Fail(mail.Exists, "another client is fetching this mail; try again in a minute")
		}
	}
}

// waitForPush waits for the running push, which has been asked to stop. If it continues past leasePushTimeout, the
// queue is dropped from the lease.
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

// loadListings fills Listings from the mailbox and optionally the queue, omitting copies that the customer has filed.
func (l *Lease) loadListings(includeQueue bool) (err error) {
	keepUIDLs, err := l.service.deps.Folders.KeepsImportedUIDLs(l.Login)
	if err != nil {
		return err
	}
	filed := map[folders.Copy]bool{}
	for c := range l.service.deps.Folders.FiledCopies(l.Login, &err) {
		filed[c] = true
	}
	queues := []spool.QueueName{spool.MailboxQueue(l.Login)}
	if includeQueue {
		queues = append(queues, spool.AccountQueue(l.Login))
	}
	var last mail.Address // lets consecutive listings for the same recipient share one string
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
					l.Listings = append(l.Listings, newListing(c, &m, l.service.signer(), keepUIDLs))
				}
			}
		}
		// One corrupt record must not block access to the other messages. A damaged file remains an error, because
		// it hides many messages, and a client that misses their UIDLs would later download them all again.
		err = mail.IgnoreUndecodable(err)
	}
	slices.SortStableFunc(l.Listings, func(a, b Listing) int { return cmp.Compare(a.ID, b.ID) })
	l.prefetchQueue()
	return err
}

// Touch records client activity, such as sending a command or receiving data.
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
		return result, err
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

// Message is like Session.Message, but first confirms that the lease is still held. Otherwise the message could be
// both fetched and pushed. It returns mail.Exists if the lease is lost.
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

// Release deletes the collected copies and ends the lease. If it returns nil, both are committed. After an error,
// the remaining copies are listed again at the next login. Further calls do nothing.
func (l *Lease) Release(ctx context.Context, collected []folders.Copy) error {
	if l.released {
		return nil
	}
	l.released = true
	svc := l.service
	defer svc.addCount(svc.leases, l.Login, -1)
	defer l.renewer.Wait()
	defer l.stopRenewal()
	ctx = context.WithoutCancel(ctx) // finish even during shutdown
	for {
		c := folders.ReleaseLease{Login: l.Login, Collected: collected[:min(len(collected), folders.MaxEntries)], By: l.actor, KeepLimit: svc.keepLimit()}
		if collected = collected[len(c.Collected):]; len(collected) == 0 {
			c.Session = l.sessionID
		}
		l.Touch()
		removed, err := svc.deps.Store.ReleaseLease(ctx, c)
		if mail.KindOf(err) == mail.Unavailable { // for example, the leader failed; the command is idempotent
			removed, err = svc.deps.Store.ReleaseLease(ctx, c)
		}
		if svc.metrics.collected.Add(float64(removed)); err != nil || len(collected) == 0 {
			return err
		}
	}
}
