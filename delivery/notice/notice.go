// Package notice composes and sends the mail that the server generates, other than DSNs.
//
// Most kinds of notice have their own type: QuotaNotifier, Digester (quarantine digests), ProblemNotifier (delivery
// alerts), OutageNotifier, AbuseNotifier, DeliverabilityNotifier, Port25Notifier, WebhookNotifier, Announcer (new source IPs) and
// PortalComposer (login links and orders). ComposeDNS composes DNS notices, VirusComposer those about held viruses, and
// ServerNotice those about requests for sending servers. Router chooses the Recipients and their queues.
package notice

import (
	"cmp"
	"context"
	_ "embed"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const crlf = "\r\n"

// pollInterval is the time between checks for notices that are due.
const pollInterval = time.Minute

//go:embed en.txt
var english string

//go:embed nl.txt
var dutch string

// catalogs holds the notice texts for each language.
var catalogs = mailgen.Catalogs(english, dutch)

// Recipients holds the addresses and queues that a notice is sent to, and its language.
type Recipients struct {
	To     []spool.Target // empty if there is no deliverable address
	Locale mailgen.Locale

	via           []mail.Address // the forwarded addresses that lead to To
	omitsPreviews bool           // To includes a postmaster, whom the customer has not chosen as their contact
}

// targetAddresses returns the addresses that a notice is sent to. It does not reveal the targets of forwards.
func targetAddresses(to []spool.Target) (addrs []mail.Address) {
	for _, t := range to {
		for _, r := range t.To {
			_, original, _ := mail.SplitORCPT(r.Original)
			a := cmp.Or(mail.Address(original), r.Address)
			if !slices.Contains(addrs, a) {
				addrs = append(addrs, a)
			}
		}
	}
	return addrs
}

// CommitFunc commits a command, and atomically queues the notice that reports it, unless that has no targets.
type CommitFunc[C any] func(ctx context.Context, c C, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error)

// leaderFlag records whether this node sends the notices that only the leader sends.
type leaderFlag struct{ leader atomic.Bool }

// SetLeader sets whether this node sends the notices.
func (f *leaderFlag) SetLeader(on bool) { f.leader.Store(on) }

// pollAsLeader calls poll every pollInterval while this node is the leader, until ctx is done.
func (f *leaderFlag) pollAsLeader(ctx context.Context, poll func(context.Context)) error {
	for host.Sleep(ctx, pollInterval) == nil {
		if f.leader.Load() {
			poll(ctx)
		}
	}
	return nil
}

// operatorAddress holds the setting smtpd.postmaster, which a reload can change.
type operatorAddress struct{ address atomic.Value }

// SetOperator sets the operator's address, or "" if there is none.
func (o *operatorAddress) SetOperator(to string) { o.address.Store(mail.Address(to)) }

// Operator returns the operator's address, or "" if there is none.
func (o *operatorAddress) Operator() mail.Address {
	to, _ := o.address.Load().(mail.Address)
	return to
}
