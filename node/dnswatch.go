package node

import (
	"context"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/api"
	"bsmtpd/cluster"
	"bsmtpd/delivery/bounce"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// watchDNS makes who looks after the DNS of customers' domains.
func (n *Node) watchDNS(c *config.Config) *dnswatch.Watcher {
	cl := n.cluster
	return dnswatch.New(c.DNSWatch, c.API.MXHosts, dnswatch.Deps{
		Rows: cl.Watched(), Directory: cl.Directory(), Relay: cl.Relay(), Keeper: cl, DNS: n.opts.Host.DNS, SPF: n.outbound.SPF,
		Sources: func(ctx context.Context) ([]netip.Addr, bool) {
			addrs, missing, _, err := n.api.WorldSources(ctx)
			return addrs, err == nil && len(missing) == 0
		},
		Write: func(about findings.Notice) (spool.Enqueue, []byte, error) {
			who, err := n.places().technical(&about)
			if err != nil {
				return spool.Enqueue{}, nil, err
			}
			return bounce.AboutDNS(about, who, n.hostname, *n.portalURL.Load(), cl.Now())
		},
		Now: cl.Now, Log: n.log, Metrics: n.reg, Follow: cl.Client() != nil,
	})
}

// technical is who hears of a domain: the account's contact, or without one a postmaster of his, and the
// account's mailbox. An address at a domain that is here gets it without a look at DNS, which may be what is wrong.
func (p places) technical(n *findings.Notice) (bounce.People, error) {
	w, dir := &n.Watch, p.node.Directory()
	acct, err := dir.Account(w.Login)
	if err != nil || acct == nil {
		return bounce.People{}, err
	}
	out := bounce.People{Locale: bounce.Locale(acct.Locale)}
	removal := n.Letter == findings.Removal
	var left []directory.Domain
	if removal {
		if left, err = dir.DomainsOf(w.Login); err != nil {
			return out, err
		}
	}
	add := func(q spool.QueueName, to mail.Address) {
		// An account is removed when it has no mail. So a closed one gets none, and one that may be on its way
		// out only where mail for its other domains has to be waited for as well.
		fills := func(d directory.Domain) bool { return spool.QueueOf(w.Login, !d.Pushed()) == q }
		hinders := q.Login() == w.Login && (acct.Inactive != "" || removal && !slices.ContainsFunc(left, fills))
		if !hinders && !slices.ContainsFunc(out.To, func(t spool.Target) bool { return t.Queue == q }) {
			out.To = append(out.To, spool.Target{Queue: q, To: []mail.Recipient{{Address: to, Notify: mail.NotifyNever}}})
		}
	}
	var to mail.Address
	switch {
	case acct.Contact != "" && !(removal && acct.Contact.Domain() == w.Domain && n.MX.Verdict != findings.Elsewhere):
		to = acct.Contact
	case acct.Contact != "" && w.Pushed: // DNS would lead it to us, or nowhere: it goes where his mail went
		add(spool.AccountQueue(w.Login), acct.Contact)
	case !removal:
		to = mail.Address("postmaster@" + string(w.Domain))
	case len(left) > 0: // that of the removed domain may be a stranger
		to = mail.Address("postmaster@" + string(left[0].Name))
	}
	if to != "" {
		switch place, here, err := p.Resolve(to); {
		case mail.KindOf(err) == mail.NotFound && err != nil: // there is no such mailbox
		case err != nil:
			return out, err
		case here:
			add(place.Queue, to)
		default:
			add(spool.OutQueue(to.Domain()), to)
		}
	}
	if len(dir.Provider) > 0 {
		add(spool.MailboxQueue(w.Login), mail.Address(string(w.Login)+"@"+string(dir.Provider[0])))
	}
	return out, nil
}

// dnsWatch is the watcher with its rows, as the API wants them.
type dnsWatch struct {
	*dnswatch.Watcher
	node *cluster.Node
}

var _ api.DNSWatch = dnsWatch{}

// Rows implements api.DNSWatch.
func (d dnsWatch) Rows() findings.Reader { return d.node.Watched() }

// Decide implements api.DNSWatch.
func (d dnsWatch) Decide(ctx context.Context, c findings.Decide) error {
	return d.node.DecideDNS(ctx, c)
}

// RemoveDomain implements api.DNSWatch.
func (d dnsWatch) RemoveDomain(ctx context.Context, c directory.RemoveDomain) error {
	return d.node.RemoveWatched(ctx, c)
}
