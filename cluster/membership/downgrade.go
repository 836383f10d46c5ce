package membership

import "bsmtpd/internal/kv"

// Lower lets no member know commands above a level, until it says so again: see
// cluster.StepBack.
func Lower(tx kv.Tx, level int) error {
	members, err := Reader{R: tx}.Members()
	if passing(err) != nil {
		return err
	}
	for _, m := range members {
		if m.Speaks <= level {
			continue
		}
		m.Speaks = level
		if err := memberTable.Put(tx, memberKey(m.Node), m); err != nil {
			return err
		}
	}
	return nil
}
