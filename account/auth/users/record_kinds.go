package users

import "bsmtpd/internal/record"

const (
	userPrefix         = "Pp/" // User
	totpPrefix         = "Pf/" // TOTP
	passkeyPrefix      = "Pk/" // Passkey, by the SHA-256 of its ID
	passkeyIndexPrefix = "Pd/" // empty
	sessionPrefix      = "Px/" // Session, by the SHA-256 of its token
	sessionIndexPrefix = "Py/" // empty
	referralPrefix     = "Pb/" // Referral: the account's partner
	partnerIndexPrefix = "Pc/" // empty

	kindName = "users and passwords"
)

// RecordKinds declares the records of this package.
//
// An account's records include its creation time, so a later account with the same login does not inherit them.
// Expire deletes the stale records.
var RecordKinds = record.Kinds{
	record.OfCluster(userPrefix, "<name>", kindName, 8, record.Reported),
	TOTPRecords, PasskeyRecords, PasskeyIndexRecords, SessionRecords, SessionIndexRecords, ReferralRecords,
	record.OfAccount(partnerIndexPrefix, "<partner>\x00<login>", kindName, 8, record.Expires, record.Reindexed, record.NotRestored, record.Reported),
}

// The kinds that other code refers to.
var (
	TOTPRecords         = record.OfAccount(totpPrefix, "<principal>", kindName, 8, record.Expires, record.Copied, record.Restored, record.Reported)
	PasskeyRecords      = record.OfAccount(passkeyPrefix, "<digest>", kindName, 8, record.Expires, record.Copied, record.NotRestored, record.Reported)
	PasskeyIndexRecords = record.OfAccount(passkeyIndexPrefix, "<principal>\x00<digest>", kindName, 8, record.Expires, record.Reindexed, record.NotRestored, record.Reported)
	SessionRecords      = record.OfAccount(sessionPrefix, "<digest>", kindName, 8, record.Expires, record.Purged, record.NotRestored, record.Discarded)
	SessionIndexRecords = record.OfAccount(sessionIndexPrefix, "<principal>\x00<digest>", kindName, 8, record.Expires, record.NotMoved, record.NotRestored, record.Reported)
	ReferralRecords     = record.OfAccount(referralPrefix, "<login>", kindName, 8, record.Expires, record.Copied, record.Restored, record.Reported)
)
