package spool

// WordingVersion is the protocol version that changed the text that commands store.
const WordingVersion = 16

// Wording returns the text that the command must store: current, or legacy for an entry from before
// protocol version 16. Replicas must be identical to the byte, so neither argument may be edited
// without a new protocol version.
func (txn *Txn) Wording(current, legacy string) string {
	if txn.Since(WordingVersion) {
		return current
	}
	return legacy
}
