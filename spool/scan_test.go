package spool

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/measure"
)

func arrivals(t *testing.T, r Reader, from Item) (out []Arrival) {
	t.Helper()
	var err error
	for a := range r.Arrivals(from, &err) {
		out = append(out, a)
	}
	if err != nil {
		t.Error(err)
	}
	return out
}

// A scan across all queues yields the same messages in the same order as a scan of each queue, from any starting
// point.
func TestAllMessagesYieldsEachMessageOnce(t *testing.T) {
	s := newScenario(t)
	s.limits["jansen2"] = 1 << 20
	for i := range 5 {
		s.Enqueue("jansen")
		s.Enqueue("jansen2")
		s.EnqueueTo(MailboxQueue("devries"))
		s.EnqueueTo(OutboundQueue("example.net"))
		s.Advance(time.Duration(i) * time.Hour)
	}
	held := s.Enqueue("jansen")
	mustResult(s.fixture, func(m *Txn) (ActResult, error) {
		return Act{Action: ActHold, Items: []Item{{AccountQueue("jansen"), held}}}.Apply(m)
	})
	var want []Message
	var err error
	for q := range s.reader().Queues("", &err) {
		for m := range s.reader().Messages(q.Name, 0, &err) {
			want = append(want, m)
		}
	}
	var got []Message
	for m := range s.reader().AllMessages(Item{}, &err) {
		got = append(got, m)
	}
	if err != nil || len(want) != 21 || !reflect.DeepEqual(got, want) {
		t.Fatalf("across: %d messages, by queue %d (%v)", len(got), len(want), err)
	}
	for i, m := range want {
		rest := arrivals(t, s.reader(), Item{m.Queue, m.ID})
		if len(rest) != len(want)-i-1 {
			t.Errorf("after %s: %d messages, want %d", m.ID, len(rest), len(want)-i-1)
		}
		for j, a := range rest {
			w := want[i+1+j]
			if a.Queue != w.Queue || a.ID != w.ID || a.Arrived != w.Arrived || a.Held != (w.ID == held) || a.HeldUntil != 0 {
				t.Errorf("%+v, want %+v", a, w)
			}
		}
	}
	if rest := arrivals(t, s.reader(), Item{Queue: AccountQueue("jansen2")}); len(rest) != 15 || rest[0].Queue != AccountQueue("jansen2") {
		t.Errorf("from jansen2 on: %d messages, %+v", len(rest), rest[0])
	}
}

func TestArrivalsSkipsDamagedRecord(t *testing.T) {
	s := newScenario(t)
	var ids []mail.ID
	for range 3 {
		ids = append(ids, s.Enqueue("jansen"))
	}
	record, err := s.db.Get(messageKey(AccountQueue("jansen"), ids[1]))
	if err != nil {
		t.Fatal(err)
	}
	s.setRaw(messageKey(AccountQueue("jansen"), ids[1]), record[:len(record)-1])
	var got []mail.ID
	err = nil
	for a := range s.reader().Arrivals(Item{}, &err) {
		got = append(got, a.ID)
	}
	if mail.KindOf(err) != mail.Broken || !slices.Equal(got, []mail.ID{ids[0], ids[2]}) {
		t.Errorf("got %v and %v, want the first and the last message and what is broken", got, err)
	}
	s.setRaw(messageKey(AccountQueue("jansen"), ids[1]), record)
}

// setRaw writes a record directly, bypassing the commands.
func (fx *fixture) setRaw(key, value []byte) {
	fx.Helper()
	tx := fx.db.Begin()
	if err := tx.Set(key, value); err != nil {
		fx.Fatalf("set: %v", err)
	}
	if err := tx.Commit(); err != nil {
		fx.Fatalf("commit: %v", err)
	}
}

// FuzzArrival checks that decodeArrival agrees with decoding the whole record.
func FuzzArrival(f *testing.F) {
	var all Message
	n := 0
	fill(reflect.ValueOf(&all).Elem(), &n)
	f.Add(kv.Encode(&all))
	f.Add(kv.Encode(&Message{Arrived: 1 << 50}))
	f.Add(kv.Encode(&Message{Arrived: 1 << 50, To: []Recipient{{Address: "x@y.example"}}, Hold: &Hold{By: "me", Until: 1 << 51}}))
	f.Fuzz(func(t *testing.T, record []byte) {
		a, err := decodeArrival("account/a", 1, record)
		m, merr := decodeMessage("account/a", 1, record)
		if merr != nil {
			return // not a valid record; it is enough that decodeArrival did not panic
		}
		want := Arrival{Item: Item{"account/a", 1}, Arrived: m.Arrived, Held: m.Hold != nil}
		if m.Hold != nil {
			want.HeldUntil = m.Hold.Until
		}
		if err != nil || a != want {
			t.Fatalf("%+v %v, want %+v", a, err, want)
		}
	})
}

// FuzzQueueRecord checks that queueDecoder agrees with kv.Decode, because commands depend on both.
func FuzzQueueRecord(f *testing.F) {
	var all Queue
	n := 0
	fill(reflect.ValueOf(&all).Elem(), &n)
	f.Add(kv.Encode(&all))
	all.Claim, all.Hold = nil, nil
	f.Add(kv.Encode(&all))
	f.Add(kv.Encode(&Queue{Bytes: -1, LastReason: "\xff"}))
	f.Add(kv.Encode(map[int]int{4: 256}))
	f.Add(kv.Encode(map[int]int{99: 1}))
	f.Fuzz(func(t *testing.T, record []byte) {
		var got, want Queue
		if queueDecoder(record, &got) != nil {
			return
		}
		if err := kv.Decode(record, &want); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, want %+v (%v)", got, want, err)
		}
	})
}

func TestSummaryDecodersDoNotAllocate(t *testing.T) {
	queue := kv.Encode(&Queue{Messages: 10, Bytes: 40960, Next: 1 << 50, Failing: true})
	message := kv.Encode(&Message{From: "a@b.example", To: []Recipient{{Address: "x@y.example"}}, Arrived: 1 << 50, Hold: &Hold{By: "me"}})
	var q Queue
	cost := measure.Warm(t, 5, func() {
		q.decode("account/a", queue)
		decodeArrival("account/a", 1, message)
	})
	measure.AtMost(t, "allocations", cost.Allocations, 0)
}
