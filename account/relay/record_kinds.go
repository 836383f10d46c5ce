package relay

import "bsmtpd/internal/record"

const (
	serverPrefix              = "Rs/"  // Server
	addressPrefix             = "Ra/"  // login that registered the IP address
	forwardPrefix             = "Rf/"  // Forward; the local part is in lower case, or empty for a whole domain
	dkimPrefix                = "Rk/"  // DKIM; the provider's keys have an empty login
	burstAlarmPrefix          = "Rlb/" // BurstAlarm, until its notice is queued
	rateCounterPrefix         = "Rlc/" // rateCounters
	dailyRecipientsPrefix     = "Rld/" // dailyRecipients
	complaintPrefix           = "Rlf/" // []complaint: recent feedback loop complaints
	profilePrefix             = "Rlh/" // sendProfile: sending rate and status
	legacyCorrespondentPrefix = "Rlk/" // correspondents, before ReputationVersion
	unknownRecipientsPrefix   = "Rln/" // unknownRecipients of today and yesterday
	spamRunPrefix             = "Rlq/" // SpamRun
	rejectionPrefix           = "Rlr/" // []Rejection: recent rejections
	reputationPrefix          = "Rls/" // Reputation
	correspondentPrefix       = "Rlw/" // correspondents
	listingPrefix             = "Rp/"  // Listing
	spfProblemPrefix          = "Rr/"  // SPFProblem
	usagePrefix               = "Ru/"  // Usage
	overridePrefix            = "Rw/"  // Override
	pickupPrefix              = "Rd/"  // marker
	srsSenderPrefix           = "Rn/"  // original address

	kindName = "relay settings, forwards and DKIM keys"
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	ServerRecords,
	AddressIndexRecords,

	ForwardRecords,
	record.OfAccount(overridePrefix, "<login>\x00<holder>\x00<address>", "current forwards of moved accounts", OverrideVersion,
		record.Deleted, record.NotMoved, record.NotRestored, record.Expendable("current forwards of moved accounts")),
	record.OfAccount(dkimPrefix, "<login>\x00<domain>", kindName, 6, record.Deleted, record.Frozen, record.Restored, record.Reported),
	record.OfAccount(burstAlarmPrefix, "<login>\x00<server>", kindName, 19, record.Deleted, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(rateCounterPrefix, "<login>\x00", kindName, 6, record.Deleted, record.Copied, record.NotRestored, record.Expendable("sending counters")),
	record.OfAccount(dailyRecipientsPrefix, "<login>\x00<server>", kindName, 19, record.Deleted, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(complaintPrefix, "<login>\x00<server>", kindName, 20, record.Deleted, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(profilePrefix, "<login>\x00<server>", kindName, 6, record.Deleted, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(legacyCorrespondentPrefix, "<login>\x00<server>\x00<bucket>", kindName, 6, record.Deleted, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(unknownRecipientsPrefix, "<login>\x00<server>", kindName, 19, record.Deleted, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(spamRunPrefix, "<login>\x00<server>", kindName, SpamRunVersion, record.Deleted, record.Copied, record.NotRestored, record.Reported),
	RejectionRecords,
	record.OfAccount(reputationPrefix, "<login>\x00<server>", kindName, 6, record.Deleted, record.Copied, record.Restored, record.Reported),
	record.OfAccount(correspondentPrefix, "<login>\x00<server>\x00<bucket>", kindName, 19, record.Deleted, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(listingPrefix, "<login>\x00<server>", kindName, 6, record.CleanedUp, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(spfProblemPrefix, "<login>\x00<domain>", kindName, 7, record.Deleted, record.Frozen, record.NotRestored, record.Reported),
	record.OfAccount(usagePrefix, "<login>\x00<month><domain>", kindName, 6, record.Expires, record.Copied, record.NotRestored, record.Expendable("usage statistics")),

	// A pickup marker says that the message in a file that a local program submitted is stored. It is deleted only after
	// its file. Otherwise a crash between storing the message and removing the file would enqueue the message twice.
	record.OfCluster(pickupPrefix, "<node>\x00<name>", kindName, 6, record.Reported),

	// Some senders, such as newsletters, already use addresses of the maximum length. Their SRS addresses contain only a token.
	record.OfCluster(srsSenderPrefix, "<day><token>", kindName, 6, record.Reported),
	// keyring.Key
	record.OfCluster(srsKeyring.Prefix, "<number>", kindName, 6, record.Reported),
}

// The kinds that other code refers to.
var (
	AddressIndexRecords = record.OfAccount(addressPrefix, "<address>", kindName, 6, record.CleanedUp, record.Reindexed, record.NotRestored, record.Reported)
	ServerRecords       = record.OfAccount(serverPrefix, "<login>\x00<server>", kindName, 6, record.CleanedUp, record.Frozen, record.Restored, record.Reported)

	RejectionRecords = record.OfAccount(rejectionPrefix, "<login>\x00", kindName, 6,
		record.Deleted, record.Copied, record.NotRestored, record.Expendable("sending counters"))

	ForwardRecords = record.OfAccount(forwardPrefix, "<login>\x00<address>", kindName, 6,
		record.Deleted, record.Frozen, record.Restored, record.Reported)
)
