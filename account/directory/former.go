package directory

import (
	"bytes"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// lookedFor is how many rows may be looked at for one that is changed.
const lookedFor = 10

// FormerPresence takes out of the rows of presence what builds do not read that do not know
// Timed. It looks at some of them after a login, changes at most so many, and says up to
// which it came; empty: to the last.
func FormerPresence(tx kv.Tx, after mail.Login, most int) (changed int, last mail.Login, err error) {
	type row struct{ key, value []byte }
	var rows []row
	looked, lower := 0, presenceKey(after)
	if after != "" {
		lower = append(lower, 0)
	}
	for k, v := range tx.Scan(lower, kv.PrefixEnd([]byte(presencePrefix)), &err) {
		if p, derr := presenceTable.Decode(k, v); derr == nil && p.former() {
			rows = append(rows, row{bytes.Clone(k), kv.Encode(p)})
		}
		if looked++; len(rows) == most || looked == most*lookedFor {
			last = mail.Login(k[len(presencePrefix):])
			break
		}
	}
	for _, r := range rows {
		if err == nil {
			err = tx.Set(r.key, r.value)
		}
	}
	return len(rows), last, err
}

// former reports whether there was anything that older builds do not know.
func (p *Presence) former() (had bool) {
	for i := range p.Sessions {
		s := &p.Sessions[i]
		had = had || s.At != 0 || s.Line != "" || s.Returned
		s.At, s.Line, s.Returned = 0, "", false
	}
	return had
}
