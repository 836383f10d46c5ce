//go:build bsmtpd_next

package machine

import "bsmtpd/account/directory"

// newer raises ProtocolVersion in a build with the tag bsmtpd_next. That build supports one more kind of command,
// and simulates the next release in the mixed-version cluster tests of test/upgrade. It is not used in production.
const newer = 1

// Next is a test command that only writes an audit record.
type Next struct {
	Text string `cbor:"1,keyasint"`
}

func init() {
	spec := commandSpec{1, ProtocolVersion, 0, handleWithBody(func(tx *txn, c Next, _ []byte) (None, error) {
		return None{}, tx.writeAudit(directory.AuditRecord{By: "next", Action: "next", Object: "next/" + c.Text})
	})}
	commands[900], kindByType[spec.payloadType] = spec, 900
}
