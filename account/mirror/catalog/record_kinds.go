package catalog

import "bsmtpd/internal/record"

const (
	mirrorPrefix   = "mirm/" // Mirror
	retainedPrefix = "mirr/" // Mirror of a removed domain; as long as mirrorPrefix, so decodeMirror reads both
	statePrefix    = "mirs/" // State
	copyPrefix     = "mirc/" // Copy; package spool/body stores the ciphertext
	revokedPrefix  = "mird/" // RevokedKey
	usagePrefix    = "miru/" // Usage
	expiryPrefix   = "mirx/" // empty: index of copies and usage by expiry time

	kindName = "mirrors"
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	MirrorRecords,
	record.OfAccount(retainedPrefix, "<login>\x00<domain>", kindName, 14, record.CleanedUp, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(statePrefix, "<login>\x00<key>", kindName, 12, record.CleanedUp, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(copyPrefix, "<login>\x00<key><time><body>", kindName, 12, record.Expires, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(revokedPrefix, "<login>\x00<key>", kindName, 12, record.Survives, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(usagePrefix, "<login>\x00<month><domain>", kindName, 12, record.Expires, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(expiryPrefix, "<time><key>", kindName, 12, record.Expires, record.NotMoved, record.NotRestored, record.Reported),
}

// MirrorRecords is the kind that other packages refer to.
var MirrorRecords = record.OfAccount(mirrorPrefix, "<login>\x00<domain>", kindName, 12, record.CleanedUp, record.Purged, record.NotRestored, record.Reported)
