package machine

import (
	"bsmtpd/cluster/members/membership"
	"bsmtpd/mail"
)

// ProtocolVersion is the newest protocol version that this build supports. A node never proposes a command that
// requires a higher version than some member supports, because that member would have to stop.
//
// It rises by one per release: all changes since the last release share the new version, and data written by a commit
// between two releases needs no migration. doc/reference/compatibility.md lists the releases.
// Describe each version in the list below.
//
//	1   initial cluster support
//	2   state streams include the local part index; bounced mail is kept in the trash;
//	    login events carry their time (directory.TimedEvent)
//	3   nodes are identified by their key during CA rotation (membership.RotateCA)
//	4   the filter: EnqueueFiltered, the quarantine and the replicated learned state
//	5   filter settings for attachments and macros (policy.Put)
//	6   the outbound relay: EnqueueRelayed and sending limits
//	7   delay warnings to senders; SPF notices to customers; held mail does not expire;
//	    usage is kept for two years, even for removed accounts
//	8   portal users, their sessions and passkeys; released mail is retried for at least a day
//	    (spool.Release); mail in a held queue does not expire (spool.ExpireWithGrace); the last backup
//	    is recorded; new source IPs are announced to customers (directory.Announce)
//	9   mail released from quarantine follows the recipient's forward (ForwardQuarantined)
//	10  the history records why delivered mail was delayed (spool.Finish, spool.Settle)
//	11  customers can fetch their mail (spool/folders); mailbox domains (directory.Domain)
//	12  mirrors (account/mirror/catalog); port 25 exceptions and abuse cases (account/port25);
//	    unfiltered domains (policy.Put); DNS monitoring (account/dnswatch/findings)
//	13  operator rules; events and webhooks; per-domain delay warning and queue lifetime
//	14  entries carry their protocol version (protocol.go); deleted mail and removed domains are retained;
//	    rules apply on every path into a queue; accepted recipients and Raft terms are recorded
//	15  a new account inherits nothing, and has its own audit log; sessions record their credential;
//	    secrets set by a partner are revoked when the partner loses the account; routes record who set
//	    them; recipient lists apply without the filter
//	16  stored reasons and replies are reworded (spool.Txn.Wording)
//	17  subdomains, fallback routes and relay networks (account/directory); imported DKIM keys (relay.PutDKIM)
//	    and mailboxes (spool/folders); the history records Message-IDs (EnqueueTraced);
//	    commands on an imported folder carry its UIDVALIDITY (folders.Selection)
//	18  an account, folder or message can be restored from a backup (StartRestore)
//	19  new mail triggers a delivery attempt after a short backoff; folder names may contain % and *;
//	    mailboxes serve new mail with a summary header (policy.StartMailboxSigning);
//	    a burst only raises an alarm, and unknown recipients are counted (relay.ReputationVersion);
//	    customers add their own sending servers (account/relay/registration);
//	    port 25 questions, replies by mail, open relay listings and closed lines (account/port25)
//	20  the filter learns the reputation of sender domains, and correspondents (learned.LearnSenders);
//	    feedback loop complaints are recorded (relay.RecordComplaint);
//	    recipient lists are synced from LDAP (filter/ldapsync/sources)
//	21  message bodies move to an object store (spool/body/remote.go);
//	    an unreadable body extends a message's queue lifetime;
//	    accounts move between clusters (account/move)
//	22  small mirror copies are attached to their message (EnqueueWithCopies) in a compact format (account/mirror)
//	23  one command stores every new message (intake.Message); fast retries (spool/fast_retry.go);
//	    route options, RADIUS names and backup MX domains; a line's accounting sessions and former addresses;
//	    moves into and out of Junk train the mailbox (learned.LearnMoves);
//	    a move reconnects after a restore (move.RecoveryVersion); tagged spam is filed in Junk (spool/folders/junk.go)
//	24  an upgrade is finalized by a command (Finalize); each route has its own schedule (spool.Attempt), and a deferral its
//	    scope (spool.Deferral); the route option messages=N;
//	    bounced mailbox mail without a sender stays in the trash (spool.TrashStoredVersion);
//	    a message can have several copies in one outbound queue (spool.SeparateCopiesVersion);
//	    large groups (relay.LargeGroupVersion), their skipped members, and one copy per user mailbox (spool.Target.OriginalTo);
//	    a release from quarantine bounces the copy of a full member;
//	    owners manage groups; a changed forward gets a new author and time; a mailbox that loses an address stops its copies;
//	    the source of a move applies the destination's forwards (relay.OverrideVersion);
//	    DSNs depend on the sender (spool.DSNPolicyVersion); recipients=when-reachable, the default of a new backup MX domain;
//	    ownership markers are renewed on demand, and change their names (ownership.MarkerStore)
//	25  release 1.2.0
//	    failed forwards return their mail, and DSNs hide their destinations (spool.ForwardingVersion);
//	    forwards record the intended mailbox of a destination (relay.BindingVersion, directory.ReassignmentVersion);
//	    login events have tunnels and routed networks, and may lack a user name (directory.EventDetails);
//	    the totals of an account's mailboxes are stored;
//	    links to emergency inboxes (account/inbox); the support role;
//	    a full account can defer mail (directory.WhenFullVersion);
//	    the problem of an account move has a cause;
//	    audit records of batches store their selection and owners (directory.AuditBatchVersion);
//	    routes count their refusals, deferred mail counts its transfers, and claims have recalls (spool.BoundsVersion);
//	    routes measure their downtime (spool.DowntimeVersion), and customers get outage notices (directory.OutageVersion);
//	    the history and the holds of rules store causes (history.CauseVersion, spool.RuleHoldVersion);
//	    the history records From addresses (history.FromVersion) and fingerprints (history.FingerprintVersion);
//	    a rescan tags or holds waiting mail (spool.RescanVersion);
//	    queues, routes, recipients and the trash store the cause of a failure (spool.FaultVersion);
//	    so do the rejections of customers' servers and webhook attempts;
//	    shared spam votes (votes.Version), which a new cluster turns on (policy.InitCluster);
//	    the route option connections=N
//	26  release 2.0.0
//	    a mailbox leaves room for pushed mail, spam gives way to wanted mail, an account that defers never bounces,
//	    and messages trigger quota warnings (capacity.Version);
//	    mail for a disabled account or a removed domain is deferred (directory.DeferralVersion);
//	    routes and sending servers follow a fixed address, or end with it (directory.RenumberVersion);
//	    a password reset removes passkeys (users.ResetVersion), and a mailbox ends inbox links (inbox.EligibilityVersion);
//	    the reply for canceled mail omits the operator's reason (spool.InternalReasonVersion);
//	    outbound queues hold mail for hosted domains (spool.FollowMXVersion);
//	    the end of an account queue's hold is stored (spool.AccountHoldEndVersion);
//	    sessions store the endpoints of their tunnel (directory.TunnelEndsVersion);
//	    the history of a group has the verdict of its copies (groupVerdictVersion);
//	    the history records transfers whose final reply was lost (spool.UnconfirmedVersion);
//	    a forged sender's DSN is withheld when it is due (spool.WithholdVersion);
//	    a queue stores how far its last session has read (spool.PositionVersion);
//	    a route remembers that it went silent at a number of connections (spool.SilenceVersion);
//	    the audit log records exports of queued mail (folders.SelectionExportVersion);
//	    the mail of a spam run is held (relay.SpamRunVersion)
const ProtocolVersion = 26

// PreviousProtocol is the protocol version of the previous release. Nodes handle no mail below it.
const PreviousProtocol = 25

// RequiredProtocol returns the lowest protocol version that supports a command with this payload, taking its field
// values into account.
func RequiredProtocol(payload any) int {
	protocol := commands[KindOf(payload)].protocol
	if f, ok := payload.(versionedPayload); ok {
		protocol = max(protocol, f.MinProtocol())
	}
	return protocol
}

// versionedPayload is implemented by payloads that the previous release supports only with certain field values.
type versionedPayload interface{ MinProtocol() int }

// ErrOldMembers is the error for any change while CommonProtocol is below PreviousProtocol. It names no node, because
// unauthenticated clients can see it.
var ErrOldMembers = mail.Fail(mail.Unavailable, `this node makes no changes until all nodes are upgraded; see "bsmtpd cluster status"`).
	WithCode(mail.CodeUpgradeIncomplete)

// CheckProposal returns an error if the command cannot be used yet. protocol is the result of CommonProtocol.
func CheckProposal(payload any, protocol int) error {
	switch {
	case commands[KindOf(payload)].props&anyRelease != 0:
	case protocol < PreviousProtocol:
		return ErrOldMembers
	case protocol < RequiredProtocol(payload):
		return mail.Fail(mail.Conflict, "this change is not possible until the upgrade is finalized: once all nodes are upgraded, "+
			`run "bsmtpd cluster finalize", after which you cannot roll back`).WithCode(mail.CodeUpgradeIncomplete)
	}
	return nil
}

// ifAllSupport calls fn only if all members support the protocol version. It guards the changes that an older
// command makes to records introduced in that version. A member at an older version applies the command without
// these changes, so all replicas must skip them while such a member exists. It ignores the rollback
// window, so new code must use Since instead.
func (tx *txn) ifAllSupport(protocol int, fn func() error) error {
	common, _, err := membership.Reader{R: tx.Tx}.CommonProtocol(protocol)
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	if common < protocol {
		return nil
	}
	return fn()
}
