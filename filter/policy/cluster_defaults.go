package policy

import "bsmtpd/internal/kv"

// A release may give new clusters a default that an upgrade must not bring. Such cluster defaults rank below the
// provider's filter.defaults, like account defaults.

// SharedVotesVersion is the protocol version that introduced the setting shared-votes, and cluster defaults.
const SharedVotesVersion = 25

var clusterDefaultsTable = kv.Table[Settings]{Prefix: clusterDefaultsKey}

// InitCluster stores the defaults of a cluster that has just been created.
func InitCluster(tx kv.Tx) error {
	return clusterDefaultsTable.Put(tx, []byte(clusterDefaultsKey), Settings{KeySharedVotes: On})
}

// clusterDefaults returns the defaults that InitCluster has stored. The result is never nil.
func (r Reader) clusterDefaults() (Settings, error) {
	defaults, err := clusterDefaultsTable.GetOrZero(r.R, []byte(clusterDefaultsKey))
	if defaults == nil {
		defaults = Settings{}
	}
	return defaults, err
}
