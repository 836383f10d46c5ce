package directory

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// SyncVersion is the first protocol version with PutAccount.Sync and PutAccounts.Exchange.
const SyncVersion = 26

// SyncState says how an account or user mailbox relates to the file that "account import --sync" follows.
type SyncState uint8

// The states. The values are stored and must not change.
const (
	NotSynced  SyncState = 0 // no sync has listed the account, so a sync leaves it alone
	SyncListed SyncState = 1
	SyncLeft   SyncState = 2 // the account was listed, and has left the file
)

// LeftReason is the Account.Inactive of an account that a sync has disabled because it left the file. It is stored
// and must not change.
const LeftReason = "no longer listed in the billing file"

// SyncStates returns the state of each login that a sync has listed. A damaged record is omitted.
func (r Reader) SyncStates() (_ map[mail.Login]SyncState, err error) {
	states := map[mail.Login]SyncState{}
	keys := kv.Prefix(syncPrefix)
	for key, value := range r.R.Scan(keys.From, keys.To, &err) {
		if len(value) == 1 {
			states[mail.Login(key[len(syncPrefix):])] = SyncState(value[0])
		}
	}
	return states, err
}

// setSyncState stores a state other than NotSynced.
func setSyncState(tx kv.Tx, login mail.Login, state SyncState) error {
	if state == NotSynced {
		return nil
	}
	return tx.Set(joinKey(syncPrefix, string(login)), []byte{byte(state)})
}
