package learned

import "bsmtpd/internal/record"

// Prefix is the key prefix of this package's records.
const Prefix = "F/"

// recordKind is the key byte that identifies a record's type.
type recordKind byte

const (
	kindGreylist       recordKind = 'g' // GreylistEntry; shared: a domain that passed for any account
	kindHarvest        recordKind = 'h' // HarvestCounter; shared: by network
	kindDomain         recordKind = 'd' // Domain
	kindVerification   recordKind = 'a' // Verification
	kindList           recordKind = 'r' // a block of a recipient list
	kindToken          recordKind = 'w' // spam count, ham count and day last trained, as uvarints
	kindVocabulary     recordKind = 'v' // Vocabulary
	kindTokenChange    recordKind = 'c' // the tokens of one change, with their new counts
	kindCorrespondents recordKind = 'k' // an 8-byte CorrespondentID and a 2-byte day for each
	kindReputation     recordKind = 'p' // Reputation
	kindSizes          recordKind = 'n' // Sizes
	kindTombstone      recordKind = 'x' // empty: a deleted account still has records
)

// layout returns the record.Kind.Layout of an account's records that end with the given fields.
func (k recordKind) layout(fields string) string { return "<login>\x00" + string(k) + fields }

func (k recordKind) sharedPrefix() string { return string(recordKey(sharedLogin, k, "")) }

const kindName = "recipient lists and filter caches"

// RecordKinds declares the records of this package.
//
// Shared records have an empty login.
var RecordKinds = record.Kinds{
	RecipientListRecords,
	record.OfAccount(Prefix, kindDomain.layout("<domain>"), kindName, 4, record.Expires, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(Prefix, kindVerification.layout("<domain>\x00<local>"), kindName, 4, record.Expires, record.Copied, record.NotRestored, record.Expendable("recipient cache")),
	record.OfAccount(Prefix, kindGreylist.layout("<sender>"), kindName, 4, record.Expires, record.Copied, record.NotRestored, record.Expendable("greylist")),
	record.OfAccount(Prefix, kindHarvest.layout("<domain>"), kindName, 4, record.Expires, record.Copied, record.NotRestored, record.Expendable("greylist")),
	record.OfAccount(Prefix, kindToken.layout("<feature:8>"), kindName, 4, record.Expires, record.Copied, record.NotRestored, record.Expendable("classifier tokens")),
	record.OfAccount(Prefix, kindVocabulary.layout(""), kindName, 4, record.Expires, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(Prefix, kindTokenChange.layout("<seq % changeLogSize>"), kindName, 4, record.Expires, record.Copied, record.NotRestored, record.Reported),
	record.OfAccount(Prefix, kindCorrespondents.layout("<bucket:2>"), kindName, 20, record.Expires, record.Copied, record.NotRestored, record.Expendable("correspondents")),

	record.OfCluster(kindReputation.sharedPrefix(), "<domain>", kindName, 20, record.Expendable("sender reputation")),
	record.OfCluster(kindSizes.sharedPrefix(), "", kindName, 4, record.Reported),
	record.OfAccount(kindTombstone.sharedPrefix(), "<login>", kindName, 4, record.Expires, record.NotMoved, record.NotRestored, record.Reported),
}

// RecipientListRecords is the kind of the blocks of recipient lists. A block is named by its first local part.
var RecipientListRecords = record.OfAccount(Prefix, kindList.layout("<domain>\x00<local>"), kindName, 4, record.Expires, record.Copied, record.Restored, record.Reported)
