// Package schema lists the record kinds that the state packages declare, and finds an account's records by key.
// machine.RecordKinds adds the kinds of the packages that import this one.
package schema

import (
	"slices"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/inbox"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/move"
	"bsmtpd/account/outage"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/ownership/claims"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/filter/votes"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// Kinds lists the kinds of the state packages. A move imports the kinds of each protocol version in this order, so
// released kinds must keep it. A new package or kind may go anywhere.
var Kinds = slices.Concat(
	directory.RecordKinds,
	catalog.RecordKinds,
	findings.RecordKinds,
	credentials.RecordKinds,
	users.RecordKinds,
	inbox.RecordKinds,
	policy.RecordKinds,
	learned.RecordKinds,
	votes.RecordKinds,
	lists.RecordKinds,
	rulebook.RecordKinds,
	sources.RecordKinds,
	port25.RecordKinds,
	events.RecordKinds,
	outage.RecordKinds,
	relay.RecordKinds[:1], registration.RecordKinds, relay.RecordKinds[1:], // the requests for servers follow the servers
	spool.RecordKinds,
	quota.RecordKinds,
	folders.RecordKinds,
	history.RecordKinds,
	body.RecordKinds,
	move.RecordKinds,
	membership.RecordKinds,
	claims.RecordKinds,
)

// AccountKeys returns the key ranges of an account's records of one kind, or nil if the layout has no owner field.
// The records of users who read single addresses are not included.
func AccountKeys(k *record.Kind, login mail.Login) (keys []kv.Range) {
	switch field, _ := k.OwnerField(); field {
	case record.Login:
		keys = append(keys, k.KeysOf(string(login)))
	case record.Principal:
		keys = append(keys, k.KeysOf(string(users.AccountPrincipal(login))))
	case record.Queue:
		for _, q := range []spool.QueueName{spool.AccountQueue(login), spool.MailboxQueue(login), spool.QuarantineQueue(login), spool.DeletedQueue(login)} {
			keys = append(keys, k.KeysOf(string(q)))
		}
	}
	return keys
}
