package port25

import "bsmtpd/internal/record"

const (
	recordPrefix     = "accD/" // Record
	notePrefix       = "accN/" // Note of a case
	transcriptPrefix = "accT/" // transcript of the latest RelayTest
	activePrefix     = "accB/" // 1: index of the records with pending work
	closedPrefix     = "accC/" // 1: index of the closed lines
	tokenPrefix      = "accK/" // login: index of RelayTest tokens
	replyPrefix      = "accR/" // login: index of the cases' reply addresses, in lower case
	baselineKey      = "accX/" // baseline: expected length of the export; advisory

	kindName = "port 25 records"
)

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	AccountRecords,
	record.OfAccount(notePrefix, "<login>\x00<case:4><number:4>", kindName, 12, record.CleanedUp, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(transcriptPrefix, "<login>\x00<address>", kindName, 12, record.CleanedUp, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(activePrefix, "<login>", kindName, 12, record.CleanedUp, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(closedPrefix, "<login>", kindName, 19, record.CleanedUp, record.Copied, record.NotRestored, record.Reported),
	TokenIndexRecords,
	ReplyIndexRecords,
	record.OfCluster(baselineKey, "", kindName, 12, record.Reported),
}

// The kinds that other code refers to.
var (
	ReplyIndexRecords = record.OfAccount(replyPrefix, "<address>", kindName, 19, record.CleanedUp, record.Reindexed, record.NotRestored, record.Reported)
	TokenIndexRecords = record.OfAccount(tokenPrefix, "<token>", kindName, 12, record.CleanedUp, record.Reindexed, record.NotRestored, record.Reported)
	AccountRecords    = record.OfAccount(recordPrefix, "<login>", kindName, 12, record.CleanedUp, record.Copied, record.NotRestored, record.Reported)
)
