package machine

import (
	"encoding/binary"
	"fmt"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Every log entry carries the protocol version that all members supported when it was proposed, and its
// commands are applied by the rules of that version (spool.Txn.Since). Old entries therefore replay
// as they were first applied, and an older build stops at a newer entry instead of applying it differently.
//
// The state records the highest version that has been in use: the active version. It is a lower bound for
// later entries. While it is that of the previous release, nodes propose nothing newer
// except Finalize, so that the upgrade can be rolled back. While it is lower, nodes of this release propose only
// membership commands until every member runs this release. Their next entry then raises it to ProtocolVersion.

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

// MaxProtocol returns the highest protocol version that this build may use for data with the given active version.
func MaxProtocol(active int) int {
	if active == PreviousProtocol {
		return PreviousProtocol
	}
	return ProtocolVersion
}

// CommonProtocol returns the highest protocol version that all members support and MaxProtocol allows, and the member
// with the oldest build, if there are members. It is below PreviousProtocol until an upgrade from an older version is
// complete. Errors are those of membership.Reader.Members.
func CommonProtocol(r kv.Reader) (protocol int, node string, err error) {
	active, err := ActiveProtocol(r)
	if err != nil {
		return 0, "", err
	}
	protocol, node, err = membership.Reader{R: r}.CommonProtocol(ProtocolVersion)
	if active < PreviousProtocol && protocol == PreviousProtocol { // the previous release has not finalized its own upgrade
		protocol--
	}
	return min(protocol, MaxProtocol(active)), node, err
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

// activateProtocol makes an entry's version the active one if it is higher and all members support it.
func (m *Machine) activateProtocol(tx kv.Tx, version int) error {
	if version <= m.protocol {
		return nil
	}
	common, _, err := membership.Reader{R: tx}.CommonProtocol(version)
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	if common < version {
		return nil
	}
	if m.protocol == 0 {
		if err := initClusterDefaults(tx, version); err != nil {
			return err
		}
	}
	m.protocol = version
	m.membersVersion++ // readers cache the version together with the member list
	return setActiveProtocol(tx, version, m.now)
}

// setActiveProtocol makes the changes with which a protocol version begins.
func setActiveProtocol(tx kv.Tx, version int, now mail.Time) error {
	if version >= policy.SigningProtocol {
		if err := policy.StartMailboxSigning(tx, now); err != nil {
			return err
		}
	}
	if version >= relay.BindingVersion {
		if err := relay.MarkVacantAddresses(tx, now); err != nil {
			return err
		}
	}
	return tx.Set([]byte(protocolKey), binary.BigEndian.AppendUint64(nil, uint64(version)))
}

// Finalize is the command that ends the rollback window, by activating a protocol version. A build that does not
// support that version stops at the command, so all checks must be made before it is proposed.
type Finalize struct {
	Protocol int    `cbor:"1,keyasint"`
	By       string `cbor:"2,keyasint"`
}

// MinProtocol returns the version that the command activates.
func (c Finalize) MinProtocol() int { return c.Protocol }

func applyFinalize(tx *txn, c Finalize) error {
	active, err := ActiveProtocol(tx.Tx)
	if err != nil || active == 0 || c.Protocol != active+1 { // for example, another Finalize came first
		return err
	}
	if err := CheckProtocol(c.Protocol); err != nil {
		return err
	}
	if err := setActiveProtocol(tx.Tx, c.Protocol, tx.Now); err != nil {
		return err
	}
	return tx.audit(c.By, "cluster finalize", "cluster", fmt.Sprint("protocol version ", c.Protocol), "")
}
