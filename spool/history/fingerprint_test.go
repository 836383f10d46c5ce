package history

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
)

func TestFingerprintIsEncodedAfterTheReleasedFields(t *testing.T) {
	arrival := Arrival{Fingerprint: []byte{0xff}, Decisions: []Decision{{HasFingerprint: true}}}
	if got := fmt.Sprintf("%x", kv.Encode(arrival)); got != "a20381a105f50641ff" {
		t.Errorf("a command has it as %s", got)
	}
	a := tracedAttempt("anna", "a", "<1@x>", "Invoice")
	want := append(encodeAttempt(&a, startTime), "\x02\x00\xffa@x\x03"...)
	want[1] |= 128 | 64
	a.Fingerprint, a.Headers.From = "\x00\xff", "a@x"
	got := encodeAttempt(&a, startTime)
	if !bytes.Equal(got, want) {
		t.Errorf("the record is %q, want %q", got, want)
	}
	if head := attemptHead(got); bytes.Contains(head, []byte("\x02\x00\xff")) {
		t.Errorf("a summary has the fingerprint: %q", head)
	}
}

func TestFingerprintIsRecordedAndMovedWholeOrNotAtAll(t *testing.T) {
	longest := strings.Repeat("\xff", MaxFingerprintBytes)
	for name, c := range map[string]struct {
		fingerprint, want string
		omit              bool
	}{
		"longest":       {fingerprint: longest, want: longest},
		"too long":      {fingerprint: longest + "\xff"},
		"not finalized": {fingerprint: longest, omit: true},
	} {
		f := newFixture(t)
		a := attemptWithFrom("a", "anna", "invoices@store.example")
		a.Fingerprint = c.fingerprint
		moved := Moved{Attempt: encodeAttempt(&a, f.now)}
		f.apply(func(w *Writer) error {
			w.OmitFingerprints = c.omit
			return w.Import("anna", AttemptID{ID: w.CommandID}, f.now, moved)
		})
		f.apply(func(w *Writer) error {
			w.OmitFingerprints = c.omit
			return w.RecordArrival(w.CommandID, &a)
		})
		got := f.search(Query{Login: "anna", From: NewPattern("invoices@store.example"), HeaderFrom: anyFrom})
		if len(got) != 2 || got[0].Fingerprint != c.want || got[1].Fingerprint != c.want {
			t.Errorf("%s: found %+v", name, got)
		}
	}
}
