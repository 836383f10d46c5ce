// Package machine is the lower level of the simulation tests. It runs cluster/machine and delivery.Agenda against a
// simulated Raft log in a single goroutine, so that a seed reproduces a run exactly.
//
// A simulation proposes commands of every kind and plays everything around the state machine: the proposer, the
// log, crashes, replays, snapshots, a second replica, delivery sessions and customers' servers. A model built from
// maps predicts the results, and simulation.check compares the state of the replica with it. A failure is reported
// as a violation of one of the numbered invariants in doc/reference/guarantees.md. The testdata directory has
// readable transcripts of selected cases.
package machine

import (
	"encoding/binary"

	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
)

// proposal is a command to append to the log, with any message data that accompanies it.
type proposal struct {
	payload any
	body    []byte
}

// encodeEntry encodes a log entry in the format of cluster/machine/entry.go, with this build's protocol version. It
// is implemented independently of that package.
func encodeEntry(at mail.Time, commands ...proposal) []byte {
	b := binary.BigEndian.AppendUint64([]byte{machine.ProtocolVersion}, uint64(at))
	b = append(b, make([]byte, 3*8)...) // any term, no origin, no batch number
	for _, c := range commands {
		b = binary.AppendUvarint(b, uint64(machine.KindOf(c.payload)))
		b = binary.AppendUvarint(b, 1) // payload version
		for _, part := range [][]byte{kv.Encode(c.payload), c.body} {
			b = binary.AppendUvarint(b, uint64(len(part)))
			b = append(b, part...)
		}
	}
	return b
}

// messageProposal returns the command for a new message, sometimes in the format of protocol version 22.
func (e *environment) messageProposal(m intake.Message, data []byte) proposal {
	return proposal{pick[any](e.rng, m, m, legacyCommand(m)), data}
}

// modeled returns the proposal as the model takes it. The model predicts both formats of a new message with the code
// for the older one, which also checks that they have the same effect.
func (p proposal) modeled() proposal {
	if m, ok := p.payload.(intake.Message); ok {
		p.payload = legacyCommand(m)
	}
	return p
}
