package directory

import (
	"bufio"
	"bytes"
	"encoding/json"

	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// The legacy export format, written by the first release, omits empty fields. Importing such a file must restore
// each account completely, and so clear the omitted fields. In any other file, an omitted field stays unchanged. A
// legacy export is recognized by its exact encoding.

// legacyRecord is a Record in the legacy export format.
type legacyRecord struct {
	Account
	Quota   int64           `json:"quota,omitempty"` // redeclared so that it is encoded after the other account fields
	Domains []legacyDomain  `json:"domains,omitempty"`
	Version json.RawMessage `json:"version,omitempty"` // hides Account.Version, which legacy exports lack
}

type legacyDomain struct {
	Name  mail.Domain   `json:"domain"`
	Route nexthop.Route `json:"route,omitzero"`
}

// isLegacyExport reports whether a file is a legacy export: every line up to the first account with domains must
// match that format exactly. It peeks only as far as that account, and never beyond the buffer.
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

// parseExact decodes a line and reports whether it matches the legacy encoding byte for byte.
func (r *legacyRecord) parseExact(line []byte) bool {
	if json.Unmarshal(line, r) != nil || r.Plan == "" || r.Locale == "" {
		return false
	}
	var encoded bytes.Buffer
	enc := json.NewEncoder(&encoded)
	enc.SetEscapeHTML(false)
	return enc.Encode(r) == nil && bytes.Equal(bytes.TrimSuffix(encoded.Bytes(), []byte("\n")), line)
}

// parseLegacyJSON parses a line of a legacy export. A line in any other encoding, such as one added by hand,
// changes only the fields that it contains.
func parseLegacyJSON(line []byte, extra []string) (Record, error) {
	rec, err := parseJSON(line, extra)
	var legacy legacyRecord
	if err == nil && legacy.parseExact(line) {
		rec.ClearMissing()
		rec.inactiveNoReason = false
		rec.Account.Inactive = legacy.Inactive // always a literal reason, even if it reads "no"
	}
	return rec, err
}
