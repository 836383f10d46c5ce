package machine

import (
	"reflect"
	"testing"

	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// messageOnlyFields are the fields of shared types that only intake.Message carries. The previous release cannot decode
// them, so MessageCommand must clear them.
var messageOnlyFields = []string{"spool.EnqueueFiltered.AllOrNone", "spool.EnqueueFiltered.Received", "history.Arrival.Headers"}

// previousRoundTrip returns the message that the previous release stores for m.
func previousRoundTrip(t *testing.T, m intake.Message) intake.Message {
	payload := MessageCommand(m, PreviousProtocol)
	if err := CheckProposal(payload, PreviousProtocol, "old"); err != nil || !IsNewMail(payload) {
		t.Fatalf("%T is new mail: %v; %v", payload, IsNewMail(payload), err)
	}
	var check func(reflect.Value)
	check = func(v reflect.Value) {
		for i := 0; v.Kind() == reflect.Struct && i < v.NumField(); i++ {
			for _, name := range messageOnlyFields {
				if name == v.Type().String()+"."+v.Type().Field(i).Name && !v.Field(i).IsZero() {
					t.Errorf("%T has the field %s", payload, name)
				}
			}
			check(v.Field(i))
		}
	}
	check(reflect.ValueOf(payload))
	command := cmd(payload)
	switch c := command.decodePayload().(type) {
	case spool.Enqueue:
		return noticeMessage(c)
	case EnqueueRelayed:
		return c.message()
	case Screened[spool.Enqueue]:
		return withRules(reroutedMessage)(c)
	case Screened[Resend]:
		return withRules(Resend.message)(c)
	case Screened[Requeue]:
		return withRules(Requeue.message)(c)
	case Screened[EnqueueForwarded]:
		return withRules(EnqueueForwarded.message)(c)
	case Screened[EnqueueWithCopies]:
		return withRules(EnqueueWithCopies.message)(c)
	}
	t.Fatalf("unexpected %T", payload)
	return m
}

// If this test fails after you added a field to intake.Message, decide what happens to such mail while a member runs
// the previous release: clear the field here if the message can do without it, or else map it in MessageCommand.
func TestThePreviousReleaseGetsEveryFieldOfAMessage(t *testing.T) {
	var full, old intake.Message
	fillDistinct(reflect.ValueOf(&full).Elem(), new(int))
	fillDistinct(reflect.ValueOf(&old).Elem(), new(int), messageOnlyFields...)
	client := full
	client.Source, client.Forwarded, client.Resent, client.Hold = intake.Client, nil, nil, nil
	forwarded := client
	forwarded.Forwarded, forwarded.AttachedSizes = full.Forwarded, nil
	plain := spool.EnqueueFiltered{Enqueue: full.Mail.Enqueue}
	covered := map[intake.Source]bool{}
	for name, m := range map[string]intake.Message{
		"client":    client,
		"forwarded": forwarded,
		"notice":    {Source: intake.Notice, Mail: plain},
		"report":    {Source: intake.Report, Mail: old.Mail, History: old.History},
		"rerouted":  {Source: intake.Rerouted, Mail: plain, Rules: full.Rules},
		"mirror":    {Source: intake.Mirror, Mail: old.Mail, Rules: full.Rules, Resent: full.Resent},
		"recovered": {Source: intake.Recovered, Mail: old.Mail, Rules: full.Rules, History: old.History, Hold: full.Hold},
	} {
		covered[m.Source] = true
		if got := previousRoundTrip(t, m); !reflect.DeepEqual(got, m) {
			t.Errorf("%s:\n got %+v\nwant %+v", name, got, m)
		}
		if got := MessageCommand(m, ProtocolVersion); !reflect.DeepEqual(got, m) {
			t.Errorf("%s: an upgraded cluster gets a %T", name, got)
		}
	}
	if len(covered) != len(stepsBySource) {
		t.Errorf("the table covers %d of %d sources", len(covered), len(stepsBySource))
	}
}

// The leader paces its deliveries by the latency of new mail, including the mail that followers forward to it.
func TestTheLeaderCountsForwardedMessages(t *testing.T) {
	entry := Header{Term: 1, Origin: 1}.AppendTo(nil)
	for _, payload := range []any{intake.Message{}, MessageCommand(intake.Message{}, PreviousProtocol), spool.Stage{}, spool.Trigger{}} {
		c := cmd(payload)
		entry = c.appendTo(entry)
	}
	if _, messages, err := ValidateEntry(entry, "n1"); err != nil || messages != 2 {
		t.Errorf("%d messages: %v", messages, err)
	}
}
