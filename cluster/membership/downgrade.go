package membership

import "bsmtpd/internal/kv"

// Downgrade lets no member know commands above a level, until it says so again: see
// cluster.StepBack.
func Downgrade(tx kv.Tx, protocol int) error {
	members, err := Reader{R: tx}.Members()
	if ignoreUndecodable(err) != nil {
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
