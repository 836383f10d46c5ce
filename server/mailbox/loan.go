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
	renewEvery = folders.LeaseTTL / 3
	trustFor   = folders.LeaseTTL * 2 / 3 // from when it was asked for: clocks differ

	// A client that has hung up and calls again may be faster than the end of its loan.
	inUseWait = 2 * time.Second

	// So long a login waits for a push to end. Then he gets the mailbox alone.
	lendWait = 5 * time.Second
)

// maxOffers is how many copies are offered of the mailbox, and of the queue; the others when these have gone.
// The quota is no bound: a small message may have a thousand.
const maxOffers = 250_000

// Loan is an account's new mail in the hands of one client: what is in its Inbox and in its queue when
// he comes. Nothing of that is pushed, and no other gets a loan, until Return.
type Loan struct {
	*Visit
	Offers []Offer // the oldest first

	// Held ends when a renewal in the background finds that somebody else has the mail: the connection is to end.
	// Where Letter finds it first, its error says so, and the client can be told why.
	Held context.Context

	session mail.ID
	lose    func()
	heard   atomic.Int64 // when the client last did something, in Unix nanoseconds
	renewed atomic.Int64 // when the last renewal that was granted was asked for
	stop    context.CancelFunc
	keeping sync.WaitGroup
	over    bool
}

// Offer is one copy, as lists tell of it.
type Offer struct {
	folders.Copy
	Size    int64 // of its Letter
	arrived mail.Time
}

// Identifier is the copy's for ever, on every node: 30 letters, digits and a dot.
func (o *Offer) Identifier() string { return identifier(o.Copy, o.arrived) }

// Borrow takes the mail; mail.Exists: another client has it. No text of a message is read.
func (v *Visit) Borrow(ctx context.Context) (*Loan, error) {
	held, lose := context.WithCancel(context.Background())
	l := &Loan{Visit: v, Held: held, lose: lose, stop: func() {}}
	l.Heard()
	got, err := l.borrow(ctx)
	if err != nil {
		return nil, err
	}
	if got.Pushing {
		got, err = l.outwait(ctx)
	}
	if err == nil {
		var keep context.Context
		keep, l.stop = context.WithCancel(context.WithoutCancel(ctx))
		l.keeping.Go(func() { l.keep(keep) })
		err = l.list(got.Loan.CoversQueue)
	}
	if err != nil {
		l.Return(ctx, nil)
		return nil, err
	}
	return l, nil
}

// borrow asks for the loan. It is counted in the desk's borrows if it is granted.
func (l *Loan) borrow(ctx context.Context) (folders.LeaseResult, error) {
	d := l.desk
	for began, pause := time.Now(), pushPause; ; pause *= 2 {
		c := folders.AcquireLease{Login: l.Login, Node: d.deps.Node}
		// One of this node that nobody here has is from before a restart, or its end was not committed. It
		// is read first: whoever has it has been counted by then, and is until it is over.
		was, err := d.deps.Folders.Lease(l.Login)
		if d.count(d.borrows, l.Login, 1) == 1 && err == nil && was.Node == d.deps.Node {
			c.StaleSession = was.Session
		}
		asked := time.Now()
		got, err := command.Propose(ctx, d.deps.Keeper, c)
		if err == nil && got.Granted {
			l.session = got.Loan.Session
			l.renewed.Store(asked.UnixNano())
			return got, nil
		}
		if d.count(d.borrows, l.Login, -1); err != nil {
			return got, notYet(err)
		}
		if left := inUseWait - time.Since(began); left <= 0 || host.Sleep(ctx, min(pause, left)) != nil {
			d.m.refused.WithLabelValues("in_use").Inc()
			return got, mail.Fail(mail.Exists, "another client is fetching this mail; try again in a minute")
		}
	}
}

// outwait waits for the push that was asked to end, and does without the queue if it goes on.
func (l *Loan) outwait(ctx context.Context) (folders.LeaseResult, error) {
	for began, pause := time.Now(), pushPause; time.Since(began) < lendWait && host.Sleep(ctx, pause) == nil; pause = min(2*pause, 100*time.Millisecond) {
		if q, _, err := l.desk.deps.Spool.Queue(spool.AccountQueue(l.Login)); err != nil || q.Claim == nil {
			break
		}
	}
	got, err := l.renew(ctx, false)
	if err == nil && got.Pushing {
		return l.renew(ctx, true)
	}
	return got, err
}

// list finds what is offered.
func (l *Loan) list(queued bool) (err error) {
	filed := map[folders.Copy]bool{}
	for c := range l.desk.deps.Folders.FiledCopies(l.Login, &err) {
		filed[c] = true
	}
	queues := []spool.QueueName{spool.MailboxQueue(l.Login)}
	if queued {
		queues = append(queues, spool.AccountQueue(l.Login))
	}
	var last mail.Address // most are for the one before, and share his address
	for _, name := range queues {
		if err != nil {
			return err
		}
		most := len(l.Offers) + maxOffers
		for m := range l.desk.deps.Spool.Messages(name, 0, &err) {
			if len(l.Offers) >= most {
				break
			}
			for _, to := range m.VisibleRecipients() {
				if to != last {
					last = to
				}
				if c := (folders.Copy{ID: m.ID, To: last, Queued: name.IsAccount()}); !filed[c] {
					l.Offers = append(l.Offers, Offer{Copy: c, Size: sizeFor(&m, to), arrived: m.Arrived})
				}
			}
		}
		// One row must not keep the others from him. A damaged file hides many, and a program that misses
		// their identifiers gets them all again.
		var file interface{ Damaged() }
		if mail.KindOf(err) == mail.Broken && !errors.As(err, &file) {
			err = nil
		}
	}
	slices.SortStableFunc(l.Offers, func(a, b Offer) int { return cmp.Compare(a.ID, b.ID) })
	return err
}

// Heard notes that the client is there: it has said something, or takes what it is sent.
func (l *Loan) Heard() { l.heard.Store(time.Now().UnixNano()) }

func (l *Loan) keep(ctx context.Context) {
	for pause := renewEvery; host.Sleep(ctx, pause) == nil; {
		switch _, err := l.renew(ctx, false); {
		case mail.KindOf(err) == mail.Exists:
			l.lose()
			return
		case err != nil:
			pause = time.Second
		default:
			pause = renewEvery
		}
	}
}

func (l *Loan) renew(ctx context.Context, noQueue bool) (folders.LeaseResult, error) {
	asked := time.Now()
	c := folders.RenewLease{Login: l.Login, Session: l.session, Idle: asked.Sub(time.Unix(0, l.heard.Load())), ReleaseQueue: noQueue}
	got, err := command.Propose(ctx, l.desk.deps.Keeper, c)
	if err != nil {
		return got, notYet(err)
	}
	if !got.Granted {
		return got, errLost()
	}
	l.renewed.Store(asked.UnixNano())
	return got, nil
}

func errLost() error {
	return mail.Fail(mail.Exists, "mailbox lock lost to another client or to a delivery to your server; log in again")
}

// Letter is that of the visit, if the mail is surely still his: else he and his server might both get it.
// mail.Exists: it is not.
func (l *Loan) Letter(ctx context.Context, c folders.Copy) (*Letter, error) {
	if time.Since(time.Unix(0, l.renewed.Load())) > trustFor {
		if _, err := l.renew(ctx, false); err != nil {
			return nil, err
		}
	}
	is, err := l.desk.deps.Folders.Lease(l.Login)
	if err != nil {
		return nil, err
	}
	if is.Session != l.session {
		return nil, errLost()
	}
	return l.Visit.Letter(c)
}

// Return takes away the copies that the client keeps, and ends the loan. Without an error all of that is
// committed; with one, what is left is offered again. A second call does nothing.
func (l *Loan) Return(ctx context.Context, kept []folders.Copy) error {
	if l.over {
		return nil
	}
	l.over = true
	d := l.desk
	defer d.count(d.borrows, l.Login, -1)
	defer l.keeping.Wait()
	defer l.stop()
	ctx = context.WithoutCancel(ctx) // a node that stops still does it
	for {
		c := folders.ReleaseLease{Login: l.Login, Collected: kept[:min(len(kept), folders.MaxEntries)], By: l.by, KeepLimit: d.keepLimit()}
		if kept = kept[len(c.Collected):]; len(kept) == 0 {
			c.Session = l.session
		}
		l.Heard()
		taken, err := d.deps.Keeper.ReturnMail(ctx, c)
		if mail.KindOf(err) == mail.Unavailable { // as when the leader has died. It does no harm twice
			taken, err = d.deps.Keeper.ReturnMail(ctx, c)
		}
		if d.m.collected.Add(float64(taken)); err != nil || len(kept) == 0 {
			return notYet(err)
		}
	}
}
