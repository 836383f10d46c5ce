package machine

import (
	"encoding/binary"
	"fmt"

	"bsmtpd/cluster/membership"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Every log entry carries the protocol version that all members supported when it was proposed, and its
// commands are applied by the rules of that version (spool.Txn.Since). Old entries therefore replay
// as they were first applied, and an older build stops at a newer entry instead of applying it differently.
//
// The state records the highest version that all members have supported: the active version. It is a
// lower bound for later entries, and only StepBack resets it.

// FirstStamped is the first protocol version that entries carry. Entries without a version follow the
// rules of the version before it.
const FirstStamped = 14

// protocolKey holds the active protocol version as 8 bytes. It is absent before FirstStamped.
const protocolKey = "0/protocol"

// ActiveProtocol returns the protocol version that the state requires of a build, or 0 if it is below FirstStamped.
func ActiveProtocol(r kv.Reader) (int, error) {
	v, err := r.Get([]byte(protocolKey))
	if err != nil || v == nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("record %s has %d bytes instead of 8: the state store is damaged", protocolKey, len(v))
	}
	return int(binary.BigEndian.Uint64(v)), nil
}

// Protocol returns the active protocol version, or 0 if it is below FirstStamped.
func (m *Machine) Protocol() int { return m.protocol }

// Supported returns ErrOlder if this build does not support a protocol version.
func Supported(version int) error {
	if version > Speaks {
		return fmt.Errorf("protocol version %d is in use, and this build supports version %d: %w", version, Speaks, ErrOlder)
	}
	return nil
}

// activate makes an entry's version the active one if it is higher and all members support it. The second
// condition keeps an entry that was proposed before a StepBack from undoing that StepBack.
func (m *Machine) activate(tx kv.Tx, version int) error {
	if version <= m.protocol {
		return nil
	}
	all, _, err := membership.Reader{R: tx}.Speaks(version)
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return err
	}
	if all < version {
		return nil
	}
	m.protocol = version
	m.members++ // readers cache the version together with the member list
	return tx.Set([]byte(protocolKey), binary.BigEndian.AppendUint64(nil, uint64(version)))
}
