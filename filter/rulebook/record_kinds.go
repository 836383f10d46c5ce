package rulebook

import "bsmtpd/internal/record"

const (
	rulePrefix  = "rule/r" // Rule
	statsPrefix = "rule/t" // Stats; an undecodable record restarts from zero
	lastIDKey   = "rules"  // the last ID assigned

	kindName = "rules"
)

// RecordKinds declares the records of this package.
//
// Only the rules that name an account belong to it.
var RecordKinds = record.Kinds{
	RuleRecords,
	record.OfCluster(statsPrefix, "<id:8>", kindName, MinProtocolVersion, record.Expendable("rule counters")),
	record.OfCluster(lastIDKey, "", kindName, MinProtocolVersion, record.Reported),
}

// RuleRecords is the kind that other packages refer to.
var RuleRecords = record.OfAccount(rulePrefix, "<id:8>", kindName, MinProtocolVersion, record.CleanedUp, record.Copied, record.NotRestored, record.Reported)
