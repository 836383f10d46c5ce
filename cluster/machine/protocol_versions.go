package machine

import (
	"fmt"

	"bsmtpd/cluster/membership"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// ProtocolVersion is the level of commands that this build knows. The first kind of command, or field
// of one, that the last release does not know raises it by one, and those that follow before
// the next release share it: a line below says what came with it. So a node never proposes
// what another member would have to stop at.
//
// The commands by which nodes come and go stay at 1: whoever is a member knows them, and a
// node that is too old must be one that can be removed.
//
//	1  the first clusters
//	2  streams with the rows of local parts; returned mail is kept for a while;
//	   login events with their time (directory.TimedEvent)
//	3  a node is known by its key when the authority is exchanged (membership.RotateCA)
//	4  the filter: Arrive, the quarantine, and what the nodes remember together
//	5  settings about files and macros (policy.Put)
//	6  the relay for outgoing mail: Carry, and what customers may send
//	7  senders are told that their mail is late, and customers that their SPF record is wrong; what
//	   is held has no end; usage is kept for two years, also of accounts that were removed
//	8  people who look at the pages, their sessions and passkeys; held mail that is released is tried for a
//	   day at least (spool.Release), and mail in a queue that is held has no end (spool.ExpireWithGrace); the
//	   last backup is remembered; customers are told of addresses from which they will get mail
//	   (directory.Announce)
//	9  mail that is released from a quarantine goes where it is forwarded (SendOn)
//	10  the history tells why delivered mail was late (spool.Finish, spool.Settle)
//	11  customers collect their mail (spool/folders), and domains may be boxes (directory.Domain)
//	12  encrypted copies of mail (account/mirror/catalog), port 25 and its cases (account/port25),
//	    domains without the filter (policy.Put), watched DNS (account/dnswatch/findings)
//	13  operators' rules; events and webhooks; a domain's delay notice and greatest age
//	14  entries carry their protocol version (protocol.go); deleted mail and removed domains are kept;
//	    rules apply on every path into a queue; accepted recipients and Raft terms are recorded
//	15  a new account inherits nothing, and has its own audit log; sessions record their credential; secrets
//	    end with the partner who set them; routes record who set them; recipient lists apply without the filter
//	16  stored reasons and replies are reworded (spool.Txn.Wording)
const ProtocolVersion = 16 + newer

// RequiredProtocol is that of builds that know a command as it is proposed now.
func RequiredProtocol(payload any) int {
	protocol := commands[KindOf(payload)].protocol
	if f, ok := payload.(versionedPayload); ok {
		protocol = max(protocol, f.MinProtocol())
	}
	return protocol
}

// versionedPayload are fields of a kind that older builds know, but not with all values. With a value of later
// they have the kind's newest version, at which an older build stops, and the one before otherwise.
type versionedPayload interface{ MinProtocol() int }

func payloadVersion(kind Kind, payload any) uint64 {
	spec := commands[kind]
	if f, ok := payload.(versionedPayload); ok && f.MinProtocol() <= spec.protocol {
		return spec.version - 1
	}
	return spec.version
}

// CheckProposal refuses a command that a member does not know. level and node are as
// membership.Reader.Speaks gives them.
func CheckProposal(payload any, protocol int, node string) error {
	if required := RequiredProtocol(payload); required > protocol {
		return mail.Fail(mail.Conflict, fmt.Sprintf("node %s runs an older build that does not support this change (command %d needs protocol version %d, and the node "+
			"has %d): upgrade it first, or remove it if it is permanently down",
			node, KindOf(payload), required, protocol))
	}
	return nil
}

// ifAllSupport is for what an old command does to rows of a newer level. A member of an older build applies that command,
// too, and leaves them: while there is one, all do.
func (tx *txn) ifAllSupport(protocol int, fn func() error) error {
	common, _, err := membership.Reader{R: tx.Tx}.CommonProtocol(protocol)
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return err
	}
	if common < protocol {
		return nil
	}
	return fn()
}
