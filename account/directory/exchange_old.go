package directory

import (
	"bufio"
	"bytes"
	"encoding/json"

	"bsmtpd/mail"
)

// The first release left out of its JSON what was empty. Such an export tells all of each
// account, and who reads yesterday's wants the account as it was; but a list that was made
// to change some fields leaves the others out, too. The two are told apart by the bytes.

// oldRecord is a Record as the first release wrote it.
type oldRecord struct {
	Account
	Quota   int64           `json:"quota,omitempty"` // behind the others
	Domains []oldDomain     `json:"domains,omitempty"`
	Version json.RawMessage `json:"version,omitempty"` // was not written
}

type oldDomain struct {
	Name  mail.Domain `json:"domain"`
	Route Route       `json:"route,omitzero"`
}

// isOldExport reports whether a file is an export of the first release: up to the first
// account with domains each line is what it would have written. It reads no further ahead
// than that, and not at all beyond the buffer.
func isOldExport(in *bufio.Reader) bool {
	for at := 0; ; {
		b, _ := in.Peek(in.Buffered())
		end := bytes.IndexByte(b[at:], '\n')
		if end < 0 {
			if _, err := in.Peek(len(b) + 1); err == nil {
				continue
			}
			end = len(b) - at
		}
		var rec oldRecord
		line := b[at : at+end]
		if !rec.wrote(line) {
			return false
		}
		if len(rec.Domains) > 0 {
			return true
		}
		at = min(at+end+1, len(b))
	}
}

// wrote reads a line, and reports whether it is what the first release would have written.
func (r *oldRecord) wrote(line []byte) bool {
	if json.Unmarshal(line, r) != nil || r.Plan == "" || r.Locale == "" {
		return false
	}
	var again bytes.Buffer
	enc := json.NewEncoder(&again)
	enc.SetEscapeHTML(false)
	return enc.Encode(r) == nil && bytes.Equal(bytes.TrimSuffix(again.Bytes(), []byte("\n")), line)
}

// parseOldJSON reads a line of an old export. One that somebody has put in changes what it
// has fields for.
func parseOldJSON(line []byte, others []string) (Record, error) {
	rec, err := parseJSON(line, others)
	var old oldRecord
	if err == nil && old.wrote(line) {
		rec.Fields, rec.closed = AllFields(), false
		rec.Account.Inactive = old.Inactive // a reason, whatever it reads like
	}
	return rec, err
}
