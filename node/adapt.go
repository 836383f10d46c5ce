package node

import (
	"context"
	"errors"
	"io"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery/bounce"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// replicated is the cluster as the API wants to see it.
type replicated struct{ *cluster.Node }

// Settings are those in force.
func (r replicated) Settings() (spool.Settings, directory.Limits) {
	s := r.Node.Settings()
	return s.Spool, s.Limits
}

// places says where a notification to one of our own customers goes.
type places struct {
	node *cluster.Node
	back func(mail.Address) (mail.Address, error) // forward.Desk.Back
}

var _ bounce.Resolver = places{}

// places are made before all that they stand on is there.
func (n *Node) places() places {
	return places{n.cluster, func(a mail.Address) (mail.Address, error) { return n.forward.Back(a) }}
}

// Resolve implements bounce.Resolver.
func (p places) Resolve(to mail.Address) (bounce.Place, bool, error) {
	if origin, err := p.back(to); origin != "" || err != nil {
		if err != nil {
			return bounce.Place{}, false, backless(err)
		}
		place, here, err := p.Resolve(origin)
		place.To = origin
		return place, here, err
	}
	d, err := p.node.Directory().Lookup(to)
	if err != nil {
		return bounce.Place{}, false, err
	}
	switch d.Kind {
	case directory.Unknown:
		return bounce.Place{}, false, nil
	case directory.NoSuchMailbox:
		return bounce.Place{}, true, mail.Fail(mail.NotFound, "mailbox "+string(to)+" does not exist")
	}
	place := bounce.Place{Locale: bounce.Locale(d.Account.Locale), Queue: spool.QueueOf(d.Account.Login, d.InMailbox())}
	if d.Kind == directory.Mailbox { // a customer's own domain may have sent mail before it moved here
		place.Since = d.Account.Created
	}
	return place, true, nil
}

// backless is an error of forward.Desk.Back as bounce knows it: nobody can be told at an address that
// has expired.
func backless(err error) error {
	var r *policy.Refusal
	if errors.As(err, &r) {
		return mail.Fail(mail.NotFound, r.Text)
	}
	return err
}

// people are the operator and the customer's contact, as far as they can get mail about a
// queue: what goes to the queue itself waits there.
func (p places) people(operator mail.Address, q spool.QueueName) bounce.People {
	var out bounce.People
	who := []mail.Address{operator}
	if acct, err := p.node.Directory().Account(q.Login()); err == nil && acct != nil {
		who, out.Locale = append(who, acct.Contact), bounce.Locale(acct.Locale)
	}
	for i, to := range who {
		place, here, err := p.Resolve(to)
		if to == "" || err != nil || slices.Contains(who[:i], to) {
			continue
		}
		if !here {
			place.Queue = spool.OutQueue(to.Domain())
		}
		if place.Queue == q {
			continue
		}
		r := mail.Recipient{Address: to, Notify: mail.NotifyNever}
		if i := slices.IndexFunc(out.To, func(t spool.Target) bool { return t.Queue == place.Queue }); i >= 0 {
			out.To[i].To = append(out.To[i].To, r)
		} else {
			out.To = append(out.To, spool.Target{Queue: place.Queue, To: []mail.Recipient{r}})
		}
	}
	return out
}

// contacts are the operator and an account's contact, wherever their mail waits.
func (p places) contacts(operator mail.Address, login mail.Login) bounce.People {
	return p.people(operator, spool.QuarantineQueue(login)) // no letter goes there
}

func (p places) accuse(ctx context.Context, c relay.Client, since mail.Time, letter spool.Enqueue, body []byte) (spool.Enqueued, error) {
	return p.node.Accuse(ctx, machine.Accuse{Client: c, Since: since, Letter: letter}, body)
}

// owners are whom an account's own affairs are told: its mailbox, and its contact.
func (p places) owners(login mail.Login) bounce.People {
	dir := p.node.Directory()
	acct, err := dir.Account(login)
	if err != nil || acct == nil {
		return bounce.People{}
	}
	out := bounce.People{Locale: bounce.Locale(acct.Locale)}
	add := func(q spool.QueueName, to mail.Address) {
		r := mail.Recipient{Address: to, Notify: mail.NotifyNever}
		if i := slices.IndexFunc(out.To, func(t spool.Target) bool { return t.Queue == q }); i < 0 {
			out.To = append(out.To, spool.Target{Queue: q, To: []mail.Recipient{r}})
		}
	}
	if len(dir.Provider) > 0 {
		add(spool.MailboxQueue(login), mail.Address(string(login)+"@"+string(dir.Provider[0])))
	}
	if acct.Contact != "" {
		place, here, err := p.Resolve(acct.Contact)
		switch {
		case err != nil: // there is no such mailbox
		case here:
			add(place.Queue, acct.Contact)
		default:
			add(spool.OutQueue(acct.Contact.Domain()), acct.Contact)
		}
	}
	return out
}

// reader is who reads what is kept from an account: its contact, and where it has none that gets
// mail, its mailbox.
func (p places) reader(login mail.Login) bounce.People {
	out := p.owners(login)
	out.To = out.To[max(0, len(out.To)-1):]
	return out
}

// limit is an account's quota; 0: there is none.
func (p places) limit(login mail.Login) int64 {
	acct, err := p.node.Directory().Account(login)
	if err != nil || acct == nil {
		return 0
	}
	return p.node.Settings().Limits.QuotaOf(acct)
}

func (p places) warn(ctx context.Context, login mail.Login, mark int, letter spool.Enqueue, body []byte) (spool.Enqueued, error) {
	return p.node.Warn(ctx, machine.Warn{Login: login, Mark: mark, Letter: letter}, body)
}

func (r replicated) limits() directory.Limits { return r.Node.Settings().Limits }

func (r replicated) spoolSettings() spool.Settings { return r.Node.Settings().Spool }

// replica is how up to date this node is, as the API wants to know it.
type replica struct{ *cluster.Node }

var _ api.Replica = replica{}

// AsOf implements api.Replica.
func (r replica) AsOf() api.AsOf {
	f := r.Freshness()
	return api.AsOf{Node: r.Identity().Node, Index: f.Index, Time: f.At.Std(), Age: f.Age}
}

// returned writes the notification about mail that was never queued.
func (n *Node) returned(o spool.Owed, original io.Reader) ([]byte, error) {
	notice, err := n.bounce.Return(o, original)
	return notice.Body, err
}
