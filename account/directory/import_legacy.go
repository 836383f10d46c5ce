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

// legacyRecord is a Record as the first release wrote it.
type legacyRecord struct {
	Account
	Quota   int64           `json:"quota,omitempty"` // behind the others
	Domains []legacyDomain  `json:"domains,omitempty"`
	Version json.RawMessage `json:"version,omitempty"` // was not written
}

type legacyDomain struct {
	Name  mail.Domain `json:"domain"`
	Route Route       `json:"route,omitzero"`
}

// isLegacyExport reports whether a file is an export of the first release: up to the first
// account with domains each line is what it would have written. It reads no further ahead
// than that, and not at all beyond the buffer.
func isLegacyExport(in *bufio.Reader) bool {
	for offset := 0; ; {
		b, _ := in.Peek(in.Buffered())
		end := bytes.IndexByte(b[offset:], '\n')
		if end < 0 {
			if _, err := in.Peek(len(b) + 1); err == nil {
				continue
			}
			end = len(b) - offset
		}
		var rec legacyRecord
		line := b[offset : offset+end]
		if !rec.parseExact(line) {
			return false
		}
		if len(rec.Domains) > 0 {
			return true
		}
		offset = min(offset+end+1, len(b))
	}
}

// parseExact reads a line, and reports whether it is what the first release would have written.
func (r *legacyRecord) parseExact(line []byte) bool {
	if json.Unmarshal(line, r) != nil || r.Plan == "" || r.Locale == "" {
		return false
	}
	var encoded bytes.Buffer
	enc := json.NewEncoder(&encoded)
	enc.SetEscapeHTML(false)
	return enc.Encode(r) == nil && bytes.Equal(bytes.TrimSuffix(encoded.Bytes(), []byte("\n")), line)
}

// parseLegacyJSON reads a line of an old export. One that somebody has put in changes what it
// has fields for.
func parseLegacyJSON(line []byte, extra []string) (Record, error) {
	rec, err := parseJSON(line, extra)
	var legacy legacyRecord
	if err == nil && legacy.parseExact(line) {
		rec.Fields, rec.inactiveNoReason = AllFields(), false
		rec.Account.Inactive = legacy.Inactive // a reason, whatever it reads like
	}
	return rec, err
}
