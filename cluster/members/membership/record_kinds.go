package membership

import "bsmtpd/internal/record"

// Prefix is the key prefix of all records of this package. They are specific to one cluster, so they are omitted when
// a backup is restored into another.
const Prefix = "n/"

const (
	authorityKey  = "n/a"  // authority
	backupKey     = "n/b"  // Backup
	memberPrefix  = "n/m/" // Member
	revokedPrefix = "n/r/" // revocation
	tokenPrefix   = "n/t/" // pki.TokenRecord

	kindName = "cluster members"
)

// RecordKinds declares the records of this package.
//
// A salvage starts a new cluster without them.
var RecordKinds = record.Kinds{
	record.OfCluster(authorityKey, "", kindName, 1, record.Harmless),
	record.OfCluster(backupKey, "", kindName, 8, record.Harmless),
	record.OfCluster(memberPrefix, "<node>", kindName, 1, record.Harmless),
	record.OfCluster(revokedPrefix, "<serial>", kindName, 1, record.Harmless),
	record.OfCluster(tokenPrefix, "<id>", kindName, 1, record.Harmless),
}
