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
	record.WithField(record.OfCluster(userPrefix, "<name>", kindName, 8, record.Reported, record.Kept),
		"support users (bsmtpd user set --role helpdesk)", SupportVersion, func(u *User) bool { return u.Role == Support }),
	TOTPRecords, PasskeyRecords, PasskeyIndexRecords, SessionRecords, SessionIndexRecords, ReferralRecords,
	record.OfAccount(partnerIndexPrefix, "<partner>\x00<login>", kindName, 8, record.Expires, record.Reindexed, record.NotRestored, record.Reported, record.Kept),
}

// The kinds that other code refers to.
var (
	TOTPRecords         = record.OfAccount(totpPrefix, "<principal>", kindName, 8, record.Expires, record.Copied, record.Restored, record.Reported, record.Kept)
	PasskeyRecords      = record.OfAccount(passkeyPrefix, "<digest>", kindName, 8, record.Expires, record.Copied, record.NotRestored, record.Reported, record.Dropped)
	PasskeyIndexRecords = record.OfAccount(passkeyIndexPrefix, "<principal>\x00<digest>", kindName, 8, record.Expires, record.Reindexed, record.NotRestored, record.Reported, record.Dropped)
	SessionRecords      = record.OfAccount(sessionPrefix, "<digest>", kindName, 8, record.Expires, record.Purged, record.NotRestored, record.Discarded, record.Converted)
	SessionIndexRecords = record.OfAccount(sessionIndexPrefix, "<principal>\x00<digest>", kindName, 8, record.Expires, record.NotMoved, record.NotRestored, record.Reported, record.Converted)
	ReferralRecords     = record.OfAccount(referralPrefix, "<login>", kindName, 8, record.Expires, record.Copied, record.Restored, record.Reported, record.Kept)
)
