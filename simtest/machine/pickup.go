package machine

import (
	"fmt"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// pickupCommand generates the command for a message found in a pickup file. File names sometimes repeat, as when a
// node crashes before deleting the file and finds it again.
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

	accepted map[string]bool // names of the files already enqueued
}

func newPickupModel(limits *limitsModel) *pickupModel {
	return &pickupModel{
		limits:   limits,
		accepted: map[string]bool{},
	}
}

// enqueue checks that the message in a pickup file is stored only once.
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
