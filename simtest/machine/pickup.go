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
func (t *town) collected(c machine.Carry, body []byte) proposal {
	from := relay.Taken{Node: "n1", Name: fmt.Sprint("file", t.rng.IntN(t.number+1))}
	if t.rng.IntN(2) == 0 {
		from.Gone = []string{fmt.Sprint("file", t.rng.IntN(t.number+1))}
	}
	return proposal{machine.Collect{Carry: c, From: from}, body}
}

// collect: what is in a file is kept once.
func (m *model) collect(index uint64, c machine.Collect, body []byte, r machine.Reply) {
	if m.taken[c.From.Name] {
		want(r.Err, true, mail.Exists)
		return
	}
	m.carry(index, c.Carry, body, r)
	if r.Err != nil {
		return
	}
	for _, name := range c.From.Gone {
		delete(m.taken, name)
	}
	if out, _ := r.Value.(spool.Enqueued); out.ID != 0 {
		m.taken[c.From.Name] = true
	}
}
