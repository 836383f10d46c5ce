package portal

import (
	"encoding/base64"
	"net/url"
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

// Blocking a sender does not stop their queued mail, so the confirmation must point that mail out.
func TestBlockingASenderReportsQueuedMail(t *testing.T) {
	responses := defaultResponses()
	responses["PUT /lists"] = []any{wire.ListResult{Entry: wire.ListEntry{Whom: "192.0.2.7", List: wire.ListBlock}}}
	responses["POST /lists"] = responses["PUT /lists"]
	responses["POST /messages/actions"] = []any{wire.Progress{Seen: 312, Done: 312, DryRun: true, Final: true}}
	fx := newFixture(t, responses)
	code, text, h := fx.request("/rules/add", url.Values{"whom": {"192.0.2.7"}, "list": {"block"}, "reason": {"flood"}})
	note := ""
	for _, c := range h.Values("Set-Cookie") {
		value, _, _ := strings.Cut(c[strings.Index(c, "=")+1:], ";")
		if b, err := base64.RawURLEncoding.DecodeString(value); err == nil {
			note += string(b)
		}
	}
	if !strings.Contains(note, "312 messages from this sender are already queued") || !strings.Contains(note, "client=192.0.2.7") {
		t.Errorf("status %d, note %q, API requests %q\n%s", code, note, fx.mutations, text[:min(len(text), 300)])
	}
}
