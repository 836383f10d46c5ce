package spool

import (
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
)

const (
	queuePrefix        = "q/"             // Queue
	problemPrefix      = "qt/"            // DeliveryProblem
	splitPrefix        = "qr/"            // Split
	downtimePrefix     = "qo/"            // Downtime, of a queue that is not split
	digestPrefix       = "qd/"            // DigestPosition
	acceptedPrefix     = "qa/"            // see accepted.go
	lifetimesPrefix    = "ag/"            // DomainLifetimes
	suspendPrefix      = "x/"             // Hold, by any SuspensionScope
	messagePrefix      = "m/"             // Message
	trashPrefix        = "tq/"            // TrashEntry
	legacyTrashPrefix  = "tr/"            // TrashEntry, in the layout of version 1
	dsnPrefix          = "o/"             // PendingDSN
	schedPrefix        = "s/"             // Cause: one for each queue that awaits an attempt
	idIndexPrefix      = "i/"             // empty: messages by ID
	expiryPrefix       = "e/"             // empty: messages by expiry
	trashIndexPrefix   = "ti/"            // empty: the trash by ID
	trashExpiryPrefix  = "te/"            // empty: the trash by expiry
	deletedIndexPrefix = "to/"            // size: deleted mail by expiry
	deletedBytesPrefix = "tu/"            // the sum of these sizes
	holdEndPrefix      = "xe/"            // when the last suspension or queue hold ended
	damagedPrefix      = kv.CorruptPrefix // DamagedRecord: an undecodable record of any package
	sweepKey           = "w/sweep"        // when the last sweep began
	dsnSeqKey          = "w/owed"         // the last DSNKey.Seq assigned
)

// RecordKinds declares the records of this package.
//
// The replicated records are identical on every replica, except for the representation of body chunks (see
// Reader.Canonical).
var RecordKinds = record.Kinds{
	QueueRecords, ProblemRecords, DigestRecords, AcceptedRecords, LifetimeRecords,
	record.OfAccount(suspendPrefix, "<queue>", "suspensions", 1, record.Survives, record.Copied, record.NotRestored, record.Reported),
	SplitRecords, DowntimeRecords, MessageRecords, TrashRecords,
	record.OfAccount(legacyTrashPrefix, "<id><queue>", "removed messages", 1, record.Expires, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(dsnPrefix, "<id><seq><queue>", "pending DSNs", 1, record.Expires, record.NotMoved, record.NotRestored, record.Reported),

	record.OfAccount(schedPrefix, "<time><queue>", "indexes", 1, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(idIndexPrefix, "<id><queue>", "indexes", 1, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(expiryPrefix, "<time><id><queue>", "indexes", 1, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(trashIndexPrefix, "<id><queue>", "indexes", 2, record.Expires, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(trashExpiryPrefix, "<time><id><queue>", "indexes", 1, record.Expires, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(deletedIndexPrefix, "<queue>\x00<time><id>", "indexes", 14, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(deletedBytesPrefix, "<queue>", "indexes", 14, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless),

	HoldEndRecords,
	record.OfCluster(damagedPrefix, "<key>", "damaged records", 1, record.Harmless),
	record.OfCluster(sweepKey, "", "sweep times", 1, record.Harmless),
	record.OfCluster(dsnSeqKey, "", "DSN numbers", 1, record.Harmless),

	// see cluster/disk/datadir/local.go
	record.OfNode(LocalPrefix, "<name>", "node-local records", 1, record.Harmless),
	// see cluster/traffic
	record.OfNode(TrafficPrefix, "<minute>", "traffic statistics", 14, record.Isolated("traffic statistics")),
}

// The kinds that other code refers to.
var (
	QueueRecords    = record.OfAccount(queuePrefix, "<queue>", "queue holds", 1, record.CleanedUp, record.Copied, record.NotRestored, record.Reported)
	ProblemRecords  = record.OfAccount(problemPrefix, "<queue>", "delivery problems", 2, record.CleanedUp, record.Copied, record.NotRestored, record.Harmless)
	SplitRecords    = record.OfAccount(splitPrefix, "<queue>", "route states", routesProtocol, record.CleanedUp, record.NotMoved, record.NotRestored, record.Expendable("route states"))
	DigestRecords   = record.OfAccount(digestPrefix, "<queue>", "digest positions", 4, record.CleanedUp, record.Frozen, record.NotRestored, record.Harmless)
	AcceptedRecords = record.OfAccount(acceptedPrefix, "<queue>\x00<kind><hash>", "accepted recipients", acceptedProtocol, record.CleanedUp, record.Copied, record.NotRestored, record.Harmless)
	LifetimeRecords = record.OfAccount(lifetimesPrefix, "<queue>\x00<domain>", "queue lifetimes", 13, record.CleanedUp, record.Copied, record.Restored, record.Reported)
	MessageRecords  = record.OfAccount(messagePrefix, "<queue>\x00<id:8>", "messages and their holds", 1, record.CleanedUp, record.FrozenExceptMail, record.Restored, record.Reported)
	TrashRecords    = record.OfAccount(trashPrefix, "<queue>\x00<id:8>", "removed messages", 2, record.Expires, record.FrozenExceptMail, record.NotRestored, record.Reported)
	HoldEndRecords  = record.OfCluster(holdEndPrefix, "<scope>", "ends of holds", 8, record.Harmless)

	DowntimeRecords = record.OfAccount(downtimePrefix, "<queue>", "downtimes", DowntimeVersion,
		record.CleanedUp, record.NotMoved, record.NotRestored, record.Expendable("downtimes"))
)
