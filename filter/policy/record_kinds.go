package policy

import "bsmtpd/internal/record"

const (
	settingsPrefix     = "f/"
	enforcedPrefix     = "fl/"
	clusterDefaultsKey = "fd/"                      // Settings (cluster_defaults.go)
	signingKeyPrefix   = "fk/"                      // Key for the summary header (key.go)
	mailboxSigningKey  = signingKeyPrefix + "since" // when mailboxes began to sign all mail, as 8 bytes (signer.go)

	kindName = "filter settings"
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	AccountSettingsRecords,
	DomainSettingsRecords,

	// An empty record says that recipients=listed applies without the spam filter, because it was set at protocol
	// version 15 or later. An older setting is dormant: its list had no effect and may be stale. See doc/howto/upgrade-older.md.
	record.OfAccount(enforcedPrefix, "<login>", kindName, 15, record.CleanedUp, record.Copied, record.Restored, record.Reported),
	record.OfAccount(enforcedPrefix, "<login>/<domain>", kindName, 15, record.CleanedUp, record.Copied, record.Restored, record.Reported),

	record.OfCluster(clusterDefaultsKey, "", kindName, SharedVotesVersion, record.Expendable("default of shared-votes")),
	record.OfCluster(signingKeyPrefix, "<number>", kindName, 4, record.Reported),
	record.OfCluster(mailboxSigningKey, "", kindName, SigningProtocol, record.Reported),
}

// The Settings of an account, and of one of its domains.
var (
	AccountSettingsRecords = record.OfAccount(settingsPrefix, "<login>", kindName, 4,
		record.CleanedUp, record.Frozen, record.Restored, record.Reported)
	DomainSettingsRecords = record.OfAccount(settingsPrefix, "<login>/<domain>", kindName, 4,
		record.CleanedUp, record.Frozen, record.Restored, record.Reported)
)
