package membership

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Downgrade lowers the recorded protocol version of every member to at most protocol. The lower version applies
// until the member advertises its own again. See cluster.Node.Downgrade.
func Downgrade(tx kv.Tx, protocol int) error {
	members, err := Reader{R: tx}.Members()
	if mail.IgnoreUndecodable(err) != nil {
		return err
	}
	for _, m := range members {
		if m.Protocol <= protocol {
			continue
		}
		m.Protocol = protocol
		if err := memberTable.Put(tx, memberKey(m.Node), m); err != nil {
			return err
		}
	}
	return nil
}
