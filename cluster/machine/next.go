//go:build bsmtpd_next

package machine

import "bsmtpd/account/directory"

// The build with the tag bsmtpd_next stands for the release after this one, in tests of
// clusters whose nodes are not all of one build (test/upgrade): it knows one more kind
// of command. Nobody runs it.
const newer = 1

// Next leaves a line in the audit.
type Next struct {
	Text string `cbor:"1,keyasint"`
}

func init() {
	spec := commandSpec{1, ProtocolVersion, noCache, handleWithBody(func(tx *txn, c Next, _ []byte) (None, error) {
		return None{}, tx.writeAudit(directory.AuditRecord{By: "next", Action: "next", Object: "next/" + c.Text})
	})}
	commands[900], kindByType[spec.payloadType] = spec, 900
}
