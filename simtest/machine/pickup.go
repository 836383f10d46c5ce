package machine

import (
	"fmt"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// pickupCommand is a message that a node finds in a file. Sometimes it has died before it could remove
// the file, and finds it once more.
func (g *relayGenerator) pickupCommand(c machine.EnqueueRelayed, body []byte) proposal {
	pickup := relay.Pickup{Node: "n1", Name: fmt.Sprint("file", g.rng.IntN(g.seq+1))}
	if g.rng.IntN(2) == 0 {
		pickup.Removed = []string{fmt.Sprint("file", g.rng.IntN(g.seq+1))}
	}
	return proposal{machine.EnqueuePickup{Relayed: c, Pickup: pickup}, body}
}

// pickupModel predicts which files from local programs are accepted.
type pickupModel struct {
	limits *limitsModel

	accepted map[string]bool // files of local programs
}

func newPickupModel(limits *limitsModel) *pickupModel {
	return &pickupModel{
		limits:   limits,
		accepted: map[string]bool{},
	}
}

// collect: what is in a file is kept once.
func (m *pickupModel) enqueue(index uint64, c machine.EnqueuePickup, body []byte, r machine.Reply) {
	if m.accepted[c.Pickup.Name] {
		expectErr(r.Err, true, mail.Exists)
		return
	}
	m.limits.enqueueRelayed(index, c.Relayed, body, r)
	if r.Err != nil {
		return
	}
	for _, name := range c.Pickup.Removed {
		delete(m.accepted, name)
	}
	if out, _ := r.Value.(spool.EnqueueResult); out.ID != 0 {
		m.accepted[c.Pickup.Name] = true
	}
}
