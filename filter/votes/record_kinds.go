package votes

import "bsmtpd/internal/record"

// Version is the protocol version that introduced votes.
const Version = 25

const (
	customerPrefix = "V/"  // customerVotes
	changePrefix   = "Vc/" // the login whose votes changed; see Totals.Seq
	totalsKey      = "Vn/" // Totals

	kindName = "shared spam votes"
)

// RecordKinds declares the records of this package. Votes stay with the cluster whose customers they protect, so a move
// and the restore of an account copy none.
var RecordKinds = record.Kinds{
	record.OfAccount(customerPrefix, "<login>", kindName, Version,
		record.CleanedUp, record.NotMoved, record.NotRestored, record.Expendable(kindName)),
	record.OfCluster(changePrefix, "<slot:2>", kindName, Version, record.Expendable(kindName)),
	record.OfCluster(totalsKey, "", kindName, Version, record.Expendable(kindName)),
}
