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
	r := rule{1, Speaks, rows, handleWithBody(func(m *moves, c Next, _ []byte) (None, error) {
		return None{}, m.note(directory.AuditRecord{By: "next", Action: "next", Object: "next/" + c.Text})
	})}
	commands[900], kinds[r.fields] = r, 900
}
