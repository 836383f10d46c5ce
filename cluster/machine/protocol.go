package machine

import (
	"encoding/binary"
	"fmt"

	"bsmtpd/cluster/members/membership"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Every log entry carries the protocol version that all members supported when it was proposed, and its
// commands are applied by the rules of that version (spool.Txn.Since). Old entries therefore replay
// as they were first applied, and an older build stops at a newer entry instead of applying it differently.
//
// The state records the highest version that all members have supported: the active version. It is a
// lower bound for later entries, and only Downgrade resets it.

// FirstStampedProtocol is the first protocol version that entries carry. Entries without a version follow the
// rules of the version before it.
const FirstStampedProtocol = 14

// ActiveProtocol returns the protocol version that the state requires of a build, or 0 if it is below FirstStampedProtocol.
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

// Protocol returns the active protocol version, or 0 if it is below FirstStampedProtocol.
func (m *Machine) Protocol() int { return m.protocol }

// CheckProtocol returns ErrBuildTooOld if this build does not support a protocol version.
func CheckProtocol(version int) error {
	if version > ProtocolVersion {
		return fmt.Errorf("protocol version %d is in use, and this build supports version %d: %w", version, ProtocolVersion, ErrBuildTooOld)
	}
	return nil
}

// activateProtocol makes an entry's version the active one if it is higher and all members support it. The second
// condition keeps an entry that was proposed before a Downgrade from undoing that Downgrade.
func (m *Machine) activateProtocol(tx kv.Tx, version int) error {
	if version <= m.protocol {
		return nil
	}
	common, _, err := membership.Reader{R: tx}.CommonProtocol(version)
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return err
	}
	if common < version {
		return nil
	}
	if version >= policy.SigningProtocol {
		if err := policy.StartMailboxSigning(tx, m.now); err != nil {
			return err
		}
	}
	m.protocol = version
	m.membersVersion++ // readers cache the version together with the member list
	return tx.Set([]byte(protocolKey), binary.BigEndian.AppendUint64(nil, uint64(version)))
}
