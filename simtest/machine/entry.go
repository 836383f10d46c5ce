// Package machine is the lower level of the simulation: cluster/machine
// and delivery's planner under a log that is written here, in one goroutine, so
// that a seed gives the same run to the bit.
//
// A town proposes commands of every kind and plays whatever stands around the
// machine: the proposer, its log, crashes, replays, snapshots, a second replica,
// push sessions and customers' servers. A model made of maps says what must be
// so, and check holds the rows against it. There are transcripts of the cases
// that people want to read in testdata.
package machine

import (
	"encoding/binary"

	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// proposal is a command on its way into the log.
type proposal struct {
	payload any
	body    []byte
}

// encodeEntry is a log entry as cluster/machine/entry.go describes it, with this build's protocol version.
// It is encoded here independently of that package.
func encodeEntry(at mail.Time, commands ...proposal) []byte {
	b := binary.BigEndian.AppendUint64([]byte{machine.ProtocolVersion}, uint64(at))
	b = append(b, make([]byte, 3*8)...) // any term, no origin, no batch number
	for _, c := range commands {
		b = binary.AppendUvarint(b, uint64(machine.KindOf(c.payload)))
		b = binary.AppendUvarint(b, 1) // version of the fields
		for _, part := range [][]byte{kv.Encode(c.payload), c.body} {
			b = binary.AppendUvarint(b, uint64(len(part)))
			b = append(b, part...)
		}
	}
	return b
}
