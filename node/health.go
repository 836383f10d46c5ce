package node

import (
	"fmt"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// What a node says of itself: to senders, to balancers, and to the operator.

// admit says whether mail may be taken in now.
func (n *Node) admit() error {
	if n.cluster.IsRemoved() {
		return mail.Fail(mail.Unavailable, "this server is out of service")
	}
	if err := n.cluster.Failed(); err != nil {
		return mail.Fail(mail.Unavailable, "the mail store has failed")
	}
	if err := n.cluster.CheckLag(); err != nil {
		return err
	}
	return n.space.Admit()
}

// NotReady gives the reasons why no traffic should come here; none: it may.
func (n *Node) NotReady() []string {
	if !n.ready.Load() {
		return []string{n.notYet()}
	}
	var why []string
	if n.stopping.Load() {
		why = append(why, "shutting down")
	}
	if n.cluster.IsRemoved() {
		why = append(why, "this node was removed from its cluster; stop it")
	}
	if err := n.cluster.Failed(); err != nil {
		why = append(why, "the node must stop: "+err.Error())
	}
	if old, now := n.cluster.RollbackWarning(); now {
		why = append(why, old)
	}
	if others := n.cluster.LeaderlessReason(); others != "" {
		why = append(why, "no leader, so mail cannot be stored: "+others)
	}
	if err := n.cluster.CheckLag(); err != nil {
		why = append(why, err.Error())
	}
	if err := n.space.Admit(); mail.KindOf(err) == mail.Unavailable {
		why = append(why, err.Error())
	}
	return why
}

// notYet is what a node says that is not ready yet, or not any more.
func (n *Node) notYet() string {
	if n.pusher.Load() != nil { // else there may be no parts to ask yet
		if old, now := n.cluster.RollbackWarning(); now {
			return "starting; " + old
		}
		if why := n.cluster.LeaderlessReason(); why != "" {
			return "starting; no leader yet: " + why
		}
	}
	return "starting or stopping"
}

// maxClockOff is how far a clock may be from the others' until the operator is told.
const maxClockOff = 10 * time.Second

// warnings are what an operator must look at although the node serves.
func (n *Node) warnings() []string { return append(n.cluster.Warnings(), n.ownWarnings()...) }

// toldWarnings are what the other nodes hear, so that it does not matter at which one an operator looks.
func (n *Node) toldWarnings() []string {
	if !n.ready.Load() { // there may be no parts to ask yet
		return nil
	}
	return n.ownWarnings()
}

// ownWarnings are those of all parts but the cluster.
func (n *Node) ownWarnings() (out []string) {
	if err := n.space.Admit(); mail.KindOf(err) == mail.LowSpace { // worse is in NotReady
		out = append(out, wire.Refusing+err.Error())
	}
	if n.watcher != nil {
		out = append(out, n.watcher.Warnings()...)
	}
	if off := n.cluster.ClockOffset().Round(time.Second); off.Abs() > maxClockOff {
		out = append(out, fmt.Sprintf(wire.WrongClock+"%s ahead of most other nodes (negative means behind); correct it; the node uses cluster time until then", off))
	}
	if n.opts.Unlogged != nil {
		if err := n.opts.Unlogged(); err != nil {
			out = append(out, fmt.Sprintf("this node is dropping log messages (%v): free up space for the log, or restart the server if the log reader has exited", err))
		}
	}
	out = append(out, n.keySource.Warnings()...)
	if err := n.cluster.RekeyError(); err != nil {
		out = append(out, wire.Unrewritten+err.Error())
	}
	out = append(out, n.unseen()...)
	out = append(out, n.smtpd.CertWarnings()...)
	out = append(out, n.mailboxCertificate()...)
	out = append(out, n.api.CertificateWarnings()...)
	out = append(out, config.ExposureWarnings(n.applied.Load(), n.Listens())...)
	out = append(out, n.srsMX.Warnings()...)
	out = append(out, n.forward.Warnings()...)
	out = append(out, n.exits.Warnings()...)
	out = append(out, n.dns.Warnings()...)
	out = append(out, n.access.Warnings()...)
	out = append(out, n.webhooks.Warnings()...)
	out = append(out, n.postmaster.Warnings()...)
	out = append(out, n.mirror.Load().Warnings()...)
	if blank, err := n.cluster.Directory().HasNoDomains(); blank && err == nil {
		out = append(out, "no domains are configured, so all mail is deferred with 451: add or import domains (bsmtpd account import); "+
			"if domains existed before, check that this is the right data directory and cluster")
	}
	return out
}
