package history

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// captureTx keeps the last value that is written under each key prefix of three bytes.
type captureTx struct {
	kv.Tx
	values map[string][]byte
}

func (c captureTx) Set(key, value []byte) error {
	c.values[string(key[:3])] = value
	return nil
}

// store returns the records that a Writer stores for an attempt and an event.
func store(t *testing.T, omitCauses bool, a Attempt, e Event) (attempt, event []byte) {
	tx := captureTx{values: map[string][]byte{}}
	w := Writer{Tx: tx, Now: 1, OmitCauses: omitCauses, summarized: true}
	if err := w.RecordArrival(5, &a); err != nil {
		t.Fatal(err)
	}
	if err := w.RecordEvent("a", 5, e); err != nil {
		t.Fatal(err)
	}
	return tx.values[attemptPrefix], tx.values[eventPrefix]
}

func TestCausesAreStoredOnlyAfterFinalization(t *testing.T) {
	plainAttempt, plainEvent := Attempt{Login: "a", Reason: "why: x"}, Event{Kind: Bounced, Text: "550 no"}
	a, e := plainAttempt, plainEvent
	a.Cause = Cause{Code: "file", Files: "old-macros", Callout: "x"}
	e.Note = Note{Kind: NoteDSNWithheld, Value: "v", Quote: "q"}
	e.Fault = fault.Info{Cause: fault.Unreachable, ReplyClass: 4, TimedOut: true}

	plainEvent.At = 1
	attempt, event := store(t, true, a, e)
	if !bytes.Equal(attempt, encodeAttempt(&plainAttempt, 1)) || !bytes.Equal(event, encodeEvent(&plainEvent)) {
		t.Errorf("before finalization: %q, %q", attempt, event)
	}
	attempt, event = store(t, false, a, e)
	if got, _, err := decodeAttempt(attempt); err != nil || got.Cause != a.Cause {
		t.Errorf("cause %+v, %v", got.Cause, err)
	}
	if got, err := decodeEvent(event); err != nil || got.Explain() != e.Note || got.Fault != e.Fault || got.LastFailureAt != 0 {
		t.Errorf("event %+v, %v", got, err)
	}
}

func TestOnlyEventsWithoutANoteAreExplainedByTheirText(t *testing.T) {
	for _, c := range []struct {
		event  Event
		legacy Note
	}{
		{Event{Kind: Bounced, Text: mail.ForgedNote + "550 no"}, Note{Kind: NoteDSNWithheld, Quote: "550 no"}},
		{Event{Kind: Released, Text: "asked; forwarded as message 7"}, Note{Kind: NoteReleasedAs, Value: "7", Quote: "asked"}},
		{Event{Kind: Copied, Text: "to a@b.example"}, Note{Kind: NoteTo, Value: "a@b.example"}},
		{Event{Kind: Removed, Text: "to be safe"}, Note{Kind: NoteOther}},
	} {
		for omitCauses, want := range map[bool]Note{true: c.legacy, false: {Kind: NoteOther}} {
			_, record := store(t, omitCauses, Attempt{}, c.event)
			if got, err := decodeEvent(record); err != nil || got.Explain() != want {
				t.Errorf("%q, OmitCauses %v: %+v, %v", c.event.Text, omitCauses, got.Explain(), err)
			}
		}
	}
}

func TestATruncatedReasonStillEndsWithTheCallout(t *testing.T) {
	callout := "a@b.example: 554 " + strings.Repeat("é", 100)
	for _, lead := range []int{0, 200, 201, 400} {
		record, _ := store(t, false, Attempt{Reason: strings.Repeat("x", lead) + callout, Cause: Cause{Code: OtherCode, Callout: callout}}, Event{})
		got, _, err := decodeAttempt(record)
		if err != nil || got.Cause.Callout != strings.TrimLeft(got.Reason, "x") {
			t.Errorf("reason %q, callout %q, %v", got.Reason, got.Cause.Callout, err)
		}
	}
}

func TestRedactRemovesTheDestinationsFromANote(t *testing.T) {
	e := Entry{Events: []Event{{Kind: Forwarded, Text: "to private@b.example", Note: Note{Kind: NoteTo, Value: "private@b.example"}}}}
	e.Redact(func(mail.Address) bool { return false })
	if note := e.Events[0].Explain(); note.Value != "" {
		t.Errorf("note %+v", note)
	}
}

func TestCommandsEncodeCausesUnderNewKeys(t *testing.T) {
	cause := Cause{Code: "a", Files: "b", Callout: "c"}
	const encoded = "a3016161026162036163"
	arrival := Arrival{Decisions: []Decision{{Cause: cause}}}
	refusals := RecordRefusals{Attempts: []Attempt{{Cause: cause}}}
	if got := hex.EncodeToString(kv.Encode(arrival)); !strings.Contains(got, "04"+encoded) {
		t.Errorf("decision: %s", got)
	}
	if got := hex.EncodeToString(kv.Encode(refusals)); !strings.Contains(got, "10"+encoded) {
		t.Errorf("attempt: %s", got)
	}
}

func TestADeliveryStoresTheCauseOfItsLastFailure(t *testing.T) {
	e := Event{Kind: Delivered, Text: "250 ok", LastFailureAt: 1, LastFailure: "timed out", Fault: fault.Info{Cause: fault.NoName}}
	_, event := store(t, false, Attempt{Login: "a"}, e)
	if got, err := decodeEvent(event); err != nil || got.Fault != e.Fault || got.Note != (Note{}) {
		t.Errorf("event %+v, %v", got, err)
	}
}
