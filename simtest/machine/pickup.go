package machine

import (
	"fmt"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// collected is a message that a node finds in a file. Sometimes it has died before it could remove
// the file, and finds it once more.
func (g *relayGenerator) collected(c machine.EnqueueRelayed, body []byte) proposal {
	from := relay.Pickup{Node: "n1", Name: fmt.Sprint("file", g.rng.IntN(g.number+1))}
	if g.rng.IntN(2) == 0 {
		from.Removed = []string{fmt.Sprint("file", g.rng.IntN(g.number+1))}
	}
	return proposal{machine.EnqueuePickup{Relayed: c, Pickup: from}, body}
}

// pickupModel predicts which files from local programs are accepted.
type pickupModel struct {
	limits *limits

	taken map[string]bool // files of local programs
}

func newPickupModel(limits *limits) *pickupModel {
	return &pickupModel{
		limits: limits,
		taken:  map[string]bool{},
	}
}

// collect: what is in a file is kept once.
func (m *pickupModel) collect(index uint64, c machine.EnqueuePickup, body []byte, r machine.Reply) {
	if m.taken[c.Pickup.Name] {
		want(r.Err, true, mail.Exists)
		return
	}
	m.limits.carry(index, c.Relayed, body, r)
	if r.Err != nil {
		return
	}
	for _, name := range c.Pickup.Removed {
		delete(m.taken, name)
	}
	if out, _ := r.Value.(spool.EnqueueResult); out.ID != 0 {
		m.taken[c.Pickup.Name] = true
	}
}
