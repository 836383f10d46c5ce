package machine

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/schema"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
)

// This file compares the state with the declarations of the record kinds.

// checkDeclared checks that a declaration covers every key.
func (r *replica) checkDeclared() {
	if err := machine.RecordKinds.CheckKeys(r.store); err != nil {
		fail(0, "%v", err)
	}
}

// checkRemoval checks that a removed account has no records left of the kinds that are declared to go with it. p is
// the last command that was applied. Older protocol versions leave more behind.
func (r *replica) checkRemoval(p proposal, reply machine.Reply) {
	c, ok := p.payload.(directory.RemoveAccount)
	if !ok || reply.Err != nil || r.m.Protocol() != machine.ProtocolVersion {
		return
	}
	feeds, _, err := events.Reader{R: r.store}.GlobalState()
	must(err)
	common, _, err := machine.CommonProtocol(r.store)
	must(err)
	for _, k := range machine.RecordKinds {
		// While no events are published, a feed stays until it is replaced. It is bound to its former account.
		suspended := feeds.Paused || common < k.Since
		if suspended && slices.Contains(events.RecordKinds, k) {
			continue
		}
		if k.Removal == record.CleanedUp && common < min(k.Since, 13) { // see ifAllSupport in package machine
			continue
		}
		if k.Removal != record.Deleted && k.Removal != record.CleanedUp {
			continue
		}
		for _, keys := range schema.AccountKeys(k, c.Login) {
			left, err := kv.Keys(r.store, keys, 1)
			if must(err); len(left) > 0 {
				fail(0, "record %q remains of removed account %s, against its declaration", left[0], c.Login)
			}
		}
	}
}
