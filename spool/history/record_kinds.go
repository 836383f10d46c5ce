package history

import "bsmtpd/internal/record"

// Prefix is the key prefix of all records of this package. They must all be record.Isolated.
const Prefix = "H"

const (
	accountPrefix   = "H/"  // empty: index of attempts by account
	countsPrefix    = "Hd/" // Counts; without a login, their total
	eventPrefix     = "He/" // Event; step sorts by time; must have the same length as attemptPrefix
	tombstonePrefix = "Hg/" // the inverted ID at which the account was removed; hides earlier records from a new account
	attemptPrefix   = "Hi/" // Attempt, as written by encodeAttempt
	messageIDPrefix = "Hm/" // empty: index by Message-ID
	summaryPrefix   = "Hs/" // the searchable fields of about a thousand attempts, the oldest of which has that ID
	newestMovedKey  = "Hv/" // the inverted ID of the newest attempt that came from another cluster; see moved.go

	kindName = "history"
)

// RecordKinds declares the records of this package.
//
// IDs are inverted, so that the newest sort first and records from the same period are adjacent. New records are
// therefore written next to recent ones, a search is a single scan, and expiry deletes a contiguous range. Events are
// stored separately, because a search that does not filter by state needs only the events of its results. n is the
// 2-byte AttemptID.Seq of a refused attempt, and is absent for an accepted message.
var RecordKinds = record.Kinds{
	AccountIndexRecords, CountsRecords,
	record.OfAccount(eventPrefix, "<^id><login>\x00<step:10>", kindName, 4, record.Expires, record.Reindexed, record.NotRestored, record.Isolated(kindName)),
	TombstoneRecords,
	record.OfAccount(attemptPrefix, "<^id><login>\x00<n>", kindName, 4, record.Expires, record.Reindexed, record.NotRestored, record.Isolated(kindName)),
	record.OfAccount(messageIDPrefix, "<hash:8><^id><login>\x00<n>", kindName, 17, record.Expires, record.Reindexed, record.NotRestored, record.Isolated(kindName)),
	record.OfCluster(summaryPrefix, "<^id>", kindName, 4, record.Isolated(kindName)),
	record.OfCluster(newestMovedKey, "", kindName, 21, record.Isolated(kindName)),
}

// The kinds that other code refers to.
var (
	AccountIndexRecords = record.OfAccount(accountPrefix, "<login>\x00<^id><n>", kindName, 4, record.Expires, record.Copied, record.NotRestored, record.Isolated(kindName))
	CountsRecords       = record.OfAccount(countsPrefix, "<day:4><login>", kindName, 17, record.CleanedUp, record.Copied, record.NotRestored, record.Isolated(kindName))
	TombstoneRecords    = record.OfAccount(tombstonePrefix, "<login>", kindName, 4, record.Expires, record.NotMoved, record.NotRestored, record.Isolated(kindName))
)
